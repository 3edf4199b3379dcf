#!/bin/sh
# Runs Kafka's own check of a node's properties file, as the next start would read it. It writes nothing.
# `facts.py` sends this script after `look.sh`, whose functions and variables it uses.
#
# The owner of the node's process chooses the program and its classes. A login that cannot become that
# user, as root or through sudo (`owner.py`), runs only Java and Kafka, and only if nobody but root can
# change them.
# shellcheck disable=SC2154 # the variables of look.sh

has_rebooted= # since the node was stopped

# list_changeable: of the paths in the input, and the directories above them, print those that others than
# root or the `trusted` uid can change
trusted=0
list_changeable() {
    set --
    while IFS= read -r path; do
        case $path in /*) ;; *) say "$path" && return ;; esac # a name with a line break
        while [ -n "$path" ]; do
            set -- "$path" "$@"
            path=${path%/*}
        done
    done
    # in a sticky directory, such as /tmp, users may add files, but not replace those of others
    find "$@" -prune \( ! -user root ! -user "$trusted" -o ! -type l -perm /022 ! -perm -1000 \)
}

# is_safe FILE...: can only root, or the `trusted` uid, change these files, their contents, and the
# directories above them? The caller runs the path as it is given, so the links on it count too.
is_safe() {
    for path in "$@"; do
        [ -z "$(say "$path" | list_changeable 2>&1)" ] &&
            [ -z "$(find -H "$path" -prune -perm /022 2>&1)" ] &&
            [ -z "$(readlink -m -- "$path" "$path"/* | list_changeable)" ] || return 1
    done
} 2> /dev/null

# find_launch PID: how a process was launched. Sets java, classes, overrides, and what `say_settings` sets.
find_launch() {
    say_settings "/proc/$1" > /dev/null
    find_java "/proc/$1"
    classes=$(printf '%s\n' "$arguments" | sed -n '/^-cp$/{n;p;}; /^-classpath$/{n;p;}' | head -n 1)
    overrides=$(printf '%s\n' "$arguments" | sed -n 's/^--override=//p; /^--override$/{n;p;}')
}

# installed_javas: print those that only root or the node's user can change. Nobody has chosen them, yet
# they would run as that user and read its secrets.
installed_javas() (
    trusted=${owner%% *}
    for java in /usr/lib/jvm/*/bin/java /opt/*/bin/java; do
        java=$(readlink -e -- "$java") && is_safe "$java" "${java%/bin/java}/lib" && say "$java"
    done
)

# find_javas PROGRAM UNIT: set `javas` to those that the next start may use, the most likely one first
find_javas() {
    javas=
    [ -z "$2" ] || javas=$(systemctl show -p Environment -p EnvironmentFiles "$2.service")
    files=$(printf '%s\n' "$javas" | sed -n 's/^EnvironmentFiles=\([^ ][^ ]*\).*/\1/p')
    # shellcheck disable=SC2086 # the paths
    variables=$({ printf '%s\n' "$javas" | sed 's/^Environment=//' | tr ' ' '\n' &&
        as_owner 2 / head -q -c 262144 -- $files /dev/null; } | tr -d "\"'")
    home=$(printf '%s\n' "$variables" | sed -n 's|^[[:space:]]*JAVA_HOME=/|/|p' | tail -n 1)
    search_path=$(printf '%s\n' "$variables" | sed -n 's/^[[:space:]]*PATH=//p' | tail -n 1)
    if [ -n "$home" ] && [ -x "$home/bin/java" ]; then
        javas=$home/bin/java
    elif [ -n "$javas" ] && [ -z "$files" ] && [ "${1%kafka-server-start*}" != "$1" ] &&
        ! as_owner 2 / grep -q JAVA_HOME -- "$1"; then
        javas=$(PATH=$search_path && [ -n "$PATH" ] && command -v java) ||
            javas=$(printf '%s\n' "$java" "$(command -v java)")
    else # a start script may set JAVA_HOME where we cannot see it
        javas=$(printf '%s\n' "$java" "$(command -v java)" "$(installed_javas)")
    fi
}

# run_check JAVA: print the lines that matter of what Kafka's check says
run_check() {
    # The last line wins: it keeps Kafka from reading our files, even if `config.providers` is spelled in
    # a way that `check` misses. The empty line before it ends a continued line.
    #
    # The class path includes the directory, because an upgrade renames its files. `cat` is needed
    # because no user may open another user's pipe.
    # shellcheck disable=SC2016 # expanded by the inner shell
    printf '%s\n' "$text" "$overrides" "" config.providers= | as_owner 60 / sh -c 'cat | "$0" \
        -Xmx64m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$1" \
        kafka.tools.StorageTool info -c /dev/stdin' "$1" "${classes:+$classes:}$libs/*" 2>&1 9<&- |
        grep -E '^(Exception in thread "main"|Caused by|Found |  /)|UnsupportedClassVersionError' |
        head -n 200 | sed 's/^/said /'
}

# try_javas: run the check with the first Java that is new enough for the installed Kafka
try_javas() {
    said=
    unusable="its executable is not Java"
    while IFS= read -r java; do
        java=$(readlink -e -- "$java") # a link could change before it is run
        if [ "${java%/bin/java}" = "$java" ]; then
            [ -n "$said" ] || break
        elif [ -z "$is_owner" ] && ! is_safe "$java" "${java%/bin/java}/lib" "$libs"; then
            unusable="users other than root can change Kafka's program, so it was not run"
            said=
            break
        else
            unusable=
            too_old=$said
            said=$(run_check "$java")
            case $said in *UnsupportedClassVersionError*) continue ;; esac
            [ -z "$too_old" ] || [ "$java" = "$(readlink -e "$(command -v java)")" ] || say needs_java "$java"
            break
        fi
    done << END
$javas
END
    [ -z "$unusable" ] || say unchecked "$unusable"
    say "$said"
}

# formats_at_start PROGRAM UNIT: may the next start format the log directories, in the unit or in a script?
formats_at_start() {
    commands=$(systemctl show -p ExecStartPre "$2.service")
    case $commands in *format*) return ;; esac
    # shellcheck disable=SC2046 # the paths
    as_owner 2 / grep -qsE 'kafka-storage|StorageTool' -- "$1" \
        $(printf '%s\n' "$commands" | sed -n 's/^[^/]*path=\([^ ]*\).*/\1/p')
}

# check MARK PROGRAM UNIT: PROGRAM starts the node. MARK is that of the last response: the check is skipped if
# nothing has changed since. It takes a JVM, so a host runs one check at a time.
check() {
    libs=$(printf '%s\n' "$classes" | tr ':' '\n' | grep -m 1 kafka)
    libs=$(readlink -f -- "${libs%/*}")
    next=$(readlink -f -- "$2") # an upgrade may have its own directory
    next=${next%/bin/*}/libs
    if [ -d "$next" ] && [ "$next" != "$libs" ]; then
        libs=$(readlink -f -- "$next")
        classes=
    fi
    is_owner=yes
    is_other || [ "${owner%% *}" = "$me" ] || is_owner='' classes=''
    find_javas "$2" "$3"
    mark="$(printf '%s\n' "$text" "$javas" | cksum) $(as_owner 2 / stat -c '%Y-%s' -- "$libs")"
    say mark "$mark"
    [ "$mark" != "$1" ] || return
    if printf '%s\n' "$text" "$overrides" | grep -q '^[[:space:]]*config[.]providers'; then
        say unchecked "it uses external values (config.providers)"
        return
    fi
    has_access_of_owner || say lacks_access yes
    if [ -z "$text" ]; then
        say unchecked "its properties file cannot be read"
    elif [ ! -r "$libs" ]; then
        say unchecked "Kafka's libraries cannot be read"
    elif exec 9< / && flock -w 60 9; then
        # Kafka reports a log directory that we may not read as unformatted, and many units format theirs
        # before each start. After a reboot, its disk may yet be mounted.
        if has_access_of_owner && [ -z "$has_rebooted" ] &&
            printf '%s\n' "$text" "$overrides" | grep -Eq '^[[:space:]]*process[.]roles.*(broker|controller)' &&
            ! formats_at_start "$2" "$3"; then
            say needs_format yes
        fi
        printf '%s\n' "$text" "$overrides" | grep -E '^[[:space:]]*(node|broker)[.]id' | tail -n 20 |
            sed 's/^/set /'
        try_javas
    fi
}

# --- The queries

# configuration PID MARK PROGRAM UNIT: check the configuration of a running node
configuration() {
    if in_container "/proc/$1"; then
        say unchecked "it runs in a container, which has its own Kafka"
    else
        find_launch "$1"
        check "$2" "$3" "${4-}"
    fi
} 2> /dev/null

# launch PID: what `stopped_configuration` needs to know once this process has exited
launch() {
    in_container "/proc/$1" && return
    find_launch "$1"
    file=$(absolute "/proc/$1" "$file")
    boot=$(cat /proc/sys/kernel/random/boot_id)
    # Kafka's check opens no store, so their secrets can stay on the host.
    overrides=$(printf '%s\n' "$overrides" | grep -Ev '^[^=]*ssl[.]([a-z]+[.]password|keystore[.]key)=')
    printf '%s\n' "$owner" "$java" "$classes" "$file" "$boot" "$overrides" | sed 's/^/launch /'
} 2> /dev/null

# stopped_configuration PROGRAM UNIT OWNER JAVA CLASSES FILE BOOT OVERRIDE...
stopped_configuration() {
    program=$1 unit=$2 owner=$3 java=$4 classes=$5
    text=$(as_owner 2 / head -c 262144 -- "$6")
    [ "$7" = "$(cat /proc/sys/kernel/random/boot_id)" ] || has_rebooted=yes
    shift 7
    overrides=$(printf '%s\n' "$@")
    check "" "$program" "$unit"
} 2> /dev/null
