#!/usr/bin/env bash
# Run commands in a copy of this checkout, in a minimal Debian container with only git and Python.
#
# usage: tests/bare_debian.sh [--user] [--no-rights] [COMMAND...]    (default: tests/run tests/demo)
#
# --user       run the commands as a non-root user, after root has installed the prerequisites.
#              The user's ~/.ssh/config sets another login name for every host, to check that
#              the tests do not depend on that file.
# --no-rights  limit the container to Docker's default capabilities: no mount and no ptrace.
#
# Needs root, 4 GB of disk, debootstrap and systemd-container. $SUITE selects the Debian release:
# trixie (the default) or bookworm. The base system is cached in $FOLDER (/var/tmp/bare-debian).
# The container uses this machine's mirror settings for apt, pip and Maven.
set -euo pipefail
SUITE=${SUITE:-trixie}
FOLDER=${FOLDER:-/var/tmp/bare-debian}

main() {
    local checkout root user=root home=/root rights=()
    checkout=$(cd "$(dirname "$0")/.." && pwd)
    while [[ ${1-} == --* ]]; do
        case $1 in
        --user) user=dev home=/home/dev ;;
        --no-rights) rights=(--drop-capability="$MORE_THAN_DOCKER") ;;
        *) sed -n '/^# usage/,/^$/s/^# *//p' "$0" >&2 && exit 2 ;;
        esac
        shift
    done
    test $# -gt 0 || set -- tests/run tests/demo

    mkdir -p "$FOLDER"
    test -d "$FOLDER/$SUITE" || make_base "$FOLDER/$SUITE"
    root=$(mktemp -d "$FOLDER/system-XXXXXX")
    # shellcheck disable=SC2064  # expand now: the local variable is gone when the trap runs
    trap "rm -rf '$root'" EXIT
    cp -a "$FOLDER/$SUITE/." "$root"
    share_settings "$root" "$home"
    # Copy the working tree, except for the files that git ignores.
    mkdir "$root$home/checkout"
    (cd "$checkout" && git ls-files -z --cached --others --exclude-standard | tar --create --null --files-from=- --file=-) |
        tar --extract --directory="$root$home/checkout" --file=-
    if [ "$user" != root ]; then
        mkdir -p "$root$home/.ssh"
        printf 'Host *\n    User ops\n' >"$root$home/.ssh/config"
        enter "$root" root chown -R "$user:" "$home"
        enter "$root" root bash -c "cd $home/checkout && source tests/setup.sh && install_programs python lab"
    fi
    enter "$root" "$user" "${rights[@]}" bash -c "$TYPE" bash "$@"
}

MORE_THAN_DOCKER=CAP_SYS_ADMIN,CAP_SYS_PTRACE,CAP_SYS_BOOT,CAP_SYS_NICE,CAP_SYS_RESOURCE,CAP_SYS_TTY_CONFIG
MORE_THAN_DOCKER+=,CAP_LEASE,CAP_LINUX_IMMUTABLE,CAP_IPC_OWNER,CAP_DAC_READ_SEARCH,CAP_AUDIT_CONTROL,CAP_NET_BROADCAST

# Each command runs as a background job, as in some CI systems, so it ignores SIGINT and SIGQUIT.
# A command must not leave any process running.
# shellcheck disable=SC2016  # the shell in the container expands the variables
TYPE='
cd ~/checkout
for line; do
    echo "\$ $line"
    SECONDS=0
    bash -c "$line" </dev/null &
    wait $!
    status=$?
    echo "$line: status $status after $SECONDS s"
    test $status = 0 || exit $status
    for process in /proc/[0-9]*; do
        case $(cat $process/comm 2>/dev/null) in
        "" | bash | cat | "(sd-stubinit)" | systemd*) ;;
        *) echo "left running: $(tr "\0" " " <$process/cmdline)"; exit 1 ;;
        esac
    done
done
'

make_base() {
    debootstrap --variant=minbase --include=git,python3 "$SUITE" "$1.part" "$(mirror)"
    chroot "$1.part" useradd --create-home --shell /bin/bash dev
    echo "127.0.0.1 localhost" >"$1.part/etc/hosts"
    mv "$1.part" "$1"
}

# Print this machine's first apt mirror. Both formats of the sources files are supported.
mirror() {
    {
        cat /etc/apt/sources.list.d/*.sources 2>/dev/null | awk '$1 == "URIs:" { print $2 }'
        cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null |
            awk '$1 == "deb" { for (i = 2; i <= NF; i++) if ($i ~ /:\/\//) { print $i; break } }'
    } | awk 'NR == 1'
}

# Copy this machine's DNS, CA and mirror settings, which may be needed to reach package registries.
share_settings() {
    local root=$1 home=$2 file here
    here=$(source /etc/os-release && echo "$VERSION_CODENAME")
    for file in /etc/resolv.conf /etc/pip.conf /etc/ssl/certs/ca-certificates.crt; do
        test -f "$file" && mkdir -p "$root${file%/*}" && cp -L "$file" "$root$file"
    done
    for file in /usr/local/share/ca-certificates /root/.config/pip /etc/apt/apt.conf.d; do
        test -d "$file" && mkdir -p "$root$file" && cp -rLn "$file/." "$root$file/"
    done
    # Copy only Debian's own sources, whose signing keys are already in the base system.
    for file in /etc/apt/sources.list /etc/apt/sources.list.d/debian.sources; do
        test -s "$file" && sed "s/$here/$SUITE/g" "$file" >"$root$file"
    done
    test -f "$root/etc/apt/sources.list.d/debian.sources" && rm -f "$root/etc/apt/sources.list"
    for file in "${HOME:-/root}/.m2/settings.xml" /etc/maven/settings.xml; do
        test -f "$file" && mkdir -p "$root$home/.m2" && cp "$file" "$root$home/.m2/settings.xml" && break
    done
    return 0
}

# Run a command in the container $1 as the user $2, on this machine's network.
enter() {
    local root=$1 user=$2 name variables=()
    shift 2
    for name in $(compgen -e); do
        case $name in
        PIP_* | *_proxy | *_PROXY | MAVEN_OPTS | SSL_CERT_FILE | REQUESTS_CA_BUNDLE | CURL_CA_BUNDLE | TERM)
            variables+=("--setenv=$name=${!name}")
            ;;
        esac
    done
    SYSTEMD_NSPAWN_TMPFS_TMP=0 systemd-nspawn --quiet --directory="$root" --user="$user" --as-pid2 --register=no \
        --keep-unit --console=pipe "${variables[@]}" "$@"
}

main "$@"; exit # exit on the same line, in case this file is edited while it runs
