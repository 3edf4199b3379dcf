# shellcheck shell=bash
# Detect and install the prerequisites of tests/run and tests/demo. Both scripts source this file.

# Columns: the group that needs the program, the program, and its Debian or Ubuntu package.
PROGRAMS="
python  python3         python3
python  venv            python3-venv
python  ps              procps
python  git             git
lab     java-17+        default-jre-headless
lab     mvn             maven
lab     sshd            openssh-server
lab     ssh             openssh-client
lab     ps              procps
lab     setsid          util-linux
jdk     javac-17        openjdk-17-jdk-headless
paging  jq              jq
paging  curl            curl
alerts  prometheus      prometheus
alerts  prometheus-node-exporter prometheus-node-exporter
systemd debootstrap     debootstrap
systemd systemd-nspawn  systemd-container
systemd nsenter         util-linux
systemd ip              iproute2
systemd mount           mount
podman  podman          podman
podman  crun            crun
podman  unshare         util-linux
podman  mount           mount
networks dnsmasq        dnsmasq-base
networks nft            nftables
networks ip             iproute2
networks unshare        util-linux
networks mount          mount
networks nsenter        util-linux
kerberos krb5kdc        krb5-kdc
kerberos kadmin.local   krb5-admin-server
kerberos kinit          krb5-user
kerberos krb5-config    libkrb5-dev
kerberos gcc            gcc
kerberos python3-config python3-dev
"

# Install the missing programs of the given groups. Exit if that is not possible.
install_programs() {
    local problem packages
    problem=$(tell_missing "$@")
    test -n "$problem" || return 0
    read -ra packages <<<"$(list_missing 3 "$@")"
    if [ "${#packages[@]}" = 0 ] || ! command -v apt-get >/dev/null || ! may_install "${packages[*]}"; then
        echo "$problem" >&2
        exit 1
    fi
    quietly "Installing ${packages[*]}" "Fix this, then run the same command again." \
        as_root bash -c "$(declare -f apt_install); apt_install \"\$@\"" bash "${packages[@]}"
    problem=$(tell_missing "$@") # for example, an old Java may still come first in PATH
    test -z "$problem" || { echo "$problem" >&2 && exit 1; }
}

# If programs are missing, print one line that lists them and the command that installs them.
tell_missing() {
    local programs
    if [[ " $* " == *" lab "* && $OSTYPE != linux* ]]; then
        echo "The test Kafka cluster requires Linux."
        return
    fi
    programs=$(list_missing 2 "$@")
    test -z "$programs" ||
        echo "Not installed: $programs. On Debian or Ubuntu, run: sudo apt-get install $(list_missing 3 "$@")"
}

# Print column $1 of `PROGRAMS` (2 or 3) for the missing programs of the given groups.
list_missing() {
    local column=$1 who program package
    shift
    while read -r who program package; do
        if [[ -n $who && " $* " == *" $who "* ]] && ! is_installed "$program"; then
            # Kafka 4 needs Java 17, but Ubuntu 22.04 defaults to Java 11.
            grep -qs '=jammy$' /etc/os-release && package=${package/default-jre/openjdk-17-jre}
            test "$column" = 2 && echo "$program" || echo "$package"
        fi
    done <<<"$PROGRAMS" | sort -u | paste -sd ' ' -
}

is_installed() {
    case $1 in
    venv) python3 -c 'import ensurepip' 2>/dev/null ;;
    javac-17) compgen -G "/usr/lib/jvm/*17*/bin/javac" >/dev/null ;;
    java-17+) [[ $(java -version 2>&1) =~ version\ \"([0-9]+) ]] && ((BASH_REMATCH[1] >= 17)) ;;
    *) PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin command -v "$1" >/dev/null ;;
    esac
}

# Root installs without a prompt. Any other user must confirm, and needs sudo.
may_install() {
    local answer
    test "$EUID" != 0 || return 0
    command -v sudo >/dev/null && test -t 0 && test -t 1 || return 1
    read -rp "Install these packages with sudo: $1? [y/N] " answer
    [[ $answer == [yY]* ]] && sudo true
}

as_root() {
    if [ "$EUID" = 0 ]; then "$@"; else sudo "$@"; fi
}

# Install packages as root, without starting their services, or enabling sshd or the KDC at boot.
apt_install() {
    local policy=/usr/sbin/policy-rc.d
    export DEBIAN_FRONTEND=noninteractive
    if ! test -e "$policy"; then
        # shellcheck disable=SC2064  # expand now: the local variable is gone when the trap runs
        trap "rm -f $policy" EXIT
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod 755 "$policy"
    fi
    apt-get update && apt-get install -y --no-install-recommends -o DPkg::Lock::Timeout=300 "$@" || return
    if [[ " $* " == *" openssh-server "* ]]; then
        update-rc.d ssh disable
        ! command -v systemctl || systemctl disable ssh.socket # Ubuntu uses socket activation
    fi
    if [[ " $* " == *" krb5-kdc "* ]]; then update-rc.d krb5-kdc disable; fi
    if [[ " $* " == *" krb5-admin-server "* ]]; then update-rc.d krb5-admin-server disable; fi
}

# Install Python packages in .venv, unless they were installed after setup.py last changed.
# $1 names the set of packages, and the other arguments are passed to pip.
install_python_packages() {
    local done=.venv/installed-$1
    shift
    test "$done" -nt setup.py && .venv/bin/python -m pip --version >/dev/null 2>&1 && return
    quietly "Installing Python packages in .venv" \
        "Is the package index reachable? Then run the same command again." \
        bash -c 'python3 -m venv .venv && .venv/bin/python -m pip install "$@"' bash "$@"
    touch "$done"
}

# Print the description $1, and run a command with its output hidden. If the command fails, print
# the end of its output and the advice $2, and exit.
quietly() {
    local text=$1 advice=$2 log
    shift 2
    log=$(mktemp)
    echo "$text (about 1 minute)"
    if ! "$@" >"$log" 2>&1 </dev/null; then
        tail -n 15 "$log" >&2
        rm -f "$log"
        echo "$text failed. $advice" >&2
        exit 1
    fi
    rm -f "$log"
}
