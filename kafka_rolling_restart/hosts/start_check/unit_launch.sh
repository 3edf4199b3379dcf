#!/bin/sh
# Checks what a node's unit will launch: its user, its start script, its Java, and the JVM's options and
# agents. `facts.py` sends this script with `next_start.sh` and `start_check.sh`, whose functions and
# variables it uses.
#
# A false refusal is worse than a miss, so the check is skipped, with a note, where it cannot be certain. The
# unit's variables may hold secrets: only LaunchCheck.java gets them, on its input.
# shellcheck disable=SC2154,SC2034,SC2030,SC2031 # the variables of the other scripts, changed in a subshell

# check_launch UNIT: this takes only a small JVM, so its result is not kept between two checks. It adds
# these words to `$flags` if they apply:
#   may_be_corrected    a command of the unit or an edited script may replace a variable, or install a file
#   exports_NAME        a script exports this variable, which may replace the value from the unit
#   script_sets_log_dir without LOG_DIR in the unit, the logs may be outside the release, as with a package
check_launch() (
    [ -n "$1" ] || return 0
    if changes_user "$1"; then
        say_user
        say next_user "$next_user"
    fi
    case $start_line in "" | /etc/init.d/* | /etc/rc.d/*) return 0 ;; esac # it has no native unit
    say NeedDaemonReload "$(unit_property "$1" NeedDaemonReload)"
    correct_need_for_reload "$1"
    [ -n "$unit_script" ] || skip_launch wrapper
    ! has_own_mounts "$1" || skip_launch mounts
    [ -n "$is_owner" ] || skip_launch login
    keeps_user "$1" || flags=owner # what is closed to the running process may be open to the next one
    say_if_script_unusable
    runs_script_directly || skip_launch wrapper
    read_environment "$1"
    read_scripts
    if [ -n "$unit_prelude" ] || runs_commands_first || changes_permissions "$1" || ! are_scripts_unedited; then
        flags="$flags may_be_corrected"
    fi
    # Kafka's own scripts export only the variables for the heap and for Log4j, and only if they are empty.
    for variable in KAFKA_OPTS KAFKA_JVM_PERFORMANCE_OPTS KAFKA_GC_LOG_OPTS KAFKA_JMX_OPTS; do
        ! say "$scripts" | grep -Eq "export +$variable=" || flags="$flags exports_$variable"
    done
    ! scripts_set_log_dir || flags="$flags script_sets_log_dir"
    run_launch_check
)

# skip_launch REASON: leave `check_launch`. `launch.py` turns the reason into a note.
skip_launch() {
    say launch_skipped "$1"
    exit 0
}

# changes_user UNIT: will the next process belong to another user, or to one that does not exist? Sets
# `next_user`. Root can use all files, and a unit that runs as root may switch to any user.
changes_user() {
    [ -n "$1" ] && [ -n "$owner" ] || return 1 # /proc may hide the owner
    next_user=$(unit_property "$1" User)
    next_id=$(id -u -- "${next_user:-root}") || next_id=$next_user
    [ "$next_id" != 0 ] && [ "$next_id" != "${owner%% *}" ] && ! switches_user "$1"
}

# switches_user UNIT: does the unit's command, or a wrapper that it runs, start Kafka as another user?
switches_user() {
    say "$before_kafka" | grep -Eq '[ /](su|sudo|runuser)( |$)' && return
    main_id=$(sed -En 's/^Uid:[[:space:]]*([0-9]+).*/\1/p' "/proc/$(unit_property "$1" MainPID)/status")
    [ -n "$main_id" ] && [ "$main_id" != "${owner%% *}" ]
}

# runs_script_directly: does the unit, or its shell, run Kafka's start script without another program?
runs_script_directly() {
    say "${before_kafka##* [;&|]}" | grep -Eqx '( ([^ ]*/)?(ba|da)?sh( -c)?)?( exec)?'
}

# runs_commands_first: does the unit's shell run other commands before that script? They may set variables.
runs_commands_first() {
    [ "${before_kafka##* [;&|]}" != "$before_kafka" ]
}

# say_if_script_unusable: is the start script missing, or closed to the node's user? The process may have
# mounts of its own. If it hides its root, it has capabilities, and may read more than we can.
say_if_script_unusable() {
    case $flags in *same_groups*) ;; *) return 0 ;; esac
    case $before_kafka in *sh) permission=-r ;; *) permission=-x ;; esac # a shell only reads its script
    # shellcheck disable=SC2016 # expanded by the inner shell
    as_owner 2 / sh -c '[ -d "$0/root/" ] || exit
        can() { test "$1" "$2" || test "$1" "$0/root$2"; }
        can -r "$2" && can "$1" "$2" || exit 0
        for other in "${2%/*}"/kafka-run-class "${2%/*}"/kafka-run-class.sh; do
            [ ! -e "$other" ] || { can -r "$other" && can -x "$other"; } || exit 0
        done
        exit 1' "$process" "$permission" "$unit_script" || return 0
    if is_missing "$unit_script"; then
        say missing_script "$unit_script"
    else
        say_user
        say denied_script "$(readlink -m -- "${unit_script%/*}" | head -n 1)/${unit_script##*/}"
    fi
}

# read_environment UNIT: set `text` to the input of UnitEnvironment.java. Skip the check if Kafka's script may
# get other variables than those.
read_environment() {
    ! systemctl show -p UnsetEnvironment -p PAMName "$1.service" | grep -Eq '^(UnsetEnvironment|PAMName)=.' ||
        skip_launch changed_variables
    file_lines=$(systemctl show -p EnvironmentFiles "$1.service")
    ! say "$file_lines" | grep -q ' .* ' || skip_launch unusual_file # a path has a space
    # A file may be missing, but one that cannot be read could override any variable.
    # shellcheck disable=SC2016,SC2046 # expanded by the inner shell; the paths
    contents=$(as_owner 2 / sh -c 'for path; do
            stat -L -- "$path" 2>&1 | grep -q "^stat: .*No such file" && continue
            head -c "$0" -- "$path" && echo || exit
        done' "$MAX_READ" $(say "$file_lines" | list_environment_files)) || skip_launch unreadable_file
    [ "${#contents}" -le "$MAX_WHOLE" ] || skip_launch unusual_file
    # `systemctl show` prints a value with a space differently in each version, and not at all in 239.
    object=$(ask_systemd call /org/freedesktop/systemd1 Manager GetUnit s "$1.service" | cut -d '"' -f 2)
    defaults=$(ask_systemd get-property /org/freedesktop/systemd1 Manager Environment) || skip_launch busctl
    variables=$(ask_systemd get-property "$object" Service Environment) || skip_launch busctl
    text=$(printf '%s\n' "$defaults $variables" "$contents")
}

# ask_systemd VERB OBJECT INTERFACE ARGUMENT...
ask_systemd() {
    verb=$1 bus_object=$2 interface=$3
    shift 3
    timeout 3 busctl "$verb" org.freedesktop.systemd1 "$bus_object" "org.freedesktop.systemd1.$interface" "$@"
}

# read_scripts: set `scripts` to Kafka's two start scripts, without their comments
read_scripts() {
    run_class=${unit_script%/*}/kafka-run-class${unit_script##*kafka-server-start}
    scripts=$(for script in "$unit_script" "$run_class"; do read_properties / "$script" && echo; done |
        grep -v '^[[:space:]]*#')
}

# are_scripts_unedited: do those scripts certainly pass the unit's variables to Java as they are, apart from
# those that they export? The originals set these variables only inside an `if`, never choose a Java, and read
# no other file.
# shellcheck disable=SC2016 # the patterns have dollar signs
are_scripts_unedited() {
    say "$scripts" | grep -Eq 'exec "?[$]JAVA"? .*[$]KAFKA_OPTS' || return 1
    unconditional=$(say "$scripts" | sed '/^if /,/^fi/{/^[[:space:]]/d;}; /^KAFKA_LOG4J_.*[$]KAFKA_LOG4J_OPTS/d')
    ! say "$unconditional" | grep -Eq '^[[:space:]]*(export +)?KAFKA_[A-Z4_]*OPTS[+]?=' &&
        ! say "$scripts" | grep -Eq '(^|[[:space:];])(JAVA_HOME=|PATH=|JAVA="?/|unset )|-XX:[+](Unlock|Ignore)' &&
        ! say "$scripts" | grep -Eq '(^|&&|;|then )[[:space:]]*([.]|source) '
}

# scripts_set_log_dir: do they set LOG_DIR to anything but Kafka's own default?
# shellcheck disable=SC2016 # the pattern has dollar signs
scripts_set_log_dir() {
    say "$scripts" | grep -E '(^|[[:space:];])LOG_DIR=' | grep -Eqv '="[$]base_dir/logs"$|cygpath'
}

# run_launch_check: run our class with the node's Java. It starts the next Java itself.
run_launch_check() {
    java=$(say "$javas" | head -n 1)
    is_runnable "$java" || skip_launch java
    JAVA_LIMIT_S=15
    said=$(run_java "$java" "" LaunchCheck "$process" "$flags" / "$unit_script")
    say "$said"
    case $said in *check_unusable_gc_dir*) say_user ;; esac
    case $said in *check_launch_finished) ;; *) say launch_unfinished yes ;; esac
}
