#!/bin/sh
# The guard starts a node that a run has stopped, if that run goes silent. It has two phases, `follow_run` and
# `bring_node_back`, which come after the helper functions. tests/simulation/guard.py is a model of this script,
# so change the two together.
#
# `guard.py` sends this script to the node's host, and first defines:
#   $node          the node's name, for the log
#   $pattern       a regular expression for the command lines of Kafka nodes
#   $unit          the systemd unit of the start command, if it has one
#   $stops_unit    1 if the stop command only stops that unit, which is then `deactivating`, otherwise 0
#   $restarts      1 if the start command also stops a running node, otherwise 0
#   start_node()   starts this node
#   start_all()    starts all nodes of this machine, and does no harm to running ones
#
# The run sends these lines, and repeats the last `watch` or `task` as its heartbeat:
#   watch PID SECONDS   The node is about to be stopped. PID is its process, which may run for SECONDS before it
#                       begins to stop. If PID is 0, the process cannot be seen, so start commands are sent anyway.
#   task PID SECONDS N LIMIT
#                       The same, but tasks run while the node is down, for at most LIMIT seconds. N makes the line
#                       unique. The response is `resting`.
#   rest                Do nothing, whatever happens. The response is `resting`.
# When the guard begins to act, it prints `acting`, and reads no more lines.
#
# Guards of older releases may run beside this one, so keep the protocol and the process names as they are. While
# the guard waits, its command lines must not contain `kafka`, because a stop command may be `pkill -f kafka`.

SILENT_S=120 # without a line for this long, the run is treated as dead
POLL_S=3     # between two checks

# The other times are counted in checks, because the host's clock may be adjusted.
CHECKS_AFTER_SILENCE=5  # before the first start: the run's last command may still take effect
CHECKS_AFTER_TASK=40    # before the first start: another task may follow
MAX_COMMAND_CHECKS=1200 # for how long a stop or start command of the run is waited for
HIDDEN_STOP_CHECKS=3600 # for how long an old process is waited for if nothing would show that it is stopping
CHECKS_UNTIL_STABLE=40  # without a controller, a new process exits after 60 s
CHECKS_UNTIL_STABLE_ON_SHARED_HOST=110 # other nodes may need 330 s to stop
BACKOFF_CHECKS=5        # each start command adds this to the delay before the next
START_OTHERS_EVERY=5
LOG_TASK_EVERY=200
MAX_STARTS=36 # these take almost 3 hours, which allows for a network outage

# The key identifies the node, in the name of this script and in those of the run's commands.
node_key=${0##*-}
# A child process has this name while the guard watches or acts, but not while it rests.
ACTIVE_PREFIX=rolling-restart-watch-
active_name=$ACTIVE_PREFIX$node_key

PATH=$PATH:/usr/bin:/bin:/usr/sbin:/sbin
trap '' HUP PIPE
unset TMOUT # in bash, `read` would time out after it

log() { timeout 3 logger -t kafka-rolling-restart "$node: $*" 2> /dev/null || :; }

log_and_exit() {
    log "$1"
    exit
}

# --- Finding the processes of nodes

# node_signature PID: print what identifies the node of a process. That is its main class and properties file, or
# as much of its command line as an old kernel shows.
node_signature() {
    command_line=$(tr '\000' ' ' < "/proc/$1/cmdline")
    printf '%s\n' "$command_line" | grep -Eo -e "($pattern).*" || printf '%s\n' "$command_line"
} 2> /dev/null

# user_of PID: print its real user ID. The owner of /proc/PID is the effective user, which is root for `su`.
user_of() {
    sed -n 's/^Uid:[[:space:]]*\([0-9]*\).*/\1/p' "/proc/$1/status"
} 2> /dev/null

# service_of PID: print the system service that it runs in, which only root can choose.
service_of() {
    grep -m 1 -o ':/system[.]slice/.*[.]service' "/proc/$1/cgroup"
} 2> /dev/null

# is_in_watched_service PID
is_in_watched_service() {
    [ -n "$watched_service" ] && [ "$(service_of "$1")" = "$watched_service" ]
}

# may_be_node PID: any account can start a process that looks like the node, but not as the node's user or in its
# service. If the node was never seen, its user is unknown.
may_be_node() {
    [ -n "$watched_user" ] || return 0
    case $(user_of "$1") in 0 | "$watched_user") return ;; esac
    is_in_watched_service "$1"
}

# Print the PIDs of the watched node. If it was never seen, any node that has started since is accepted.
watched_pids() {
    for directory in /proc/[0-9]*; do
        pid=${directory#/proc/}
        IFS= read -r name < "$directory/comm" || continue
        case $name in java* | jsvc*) ;; *) continue ;; esac
        may_be_node "$pid" || continue
        signature=$(node_signature "$pid")
        if [ "${signature:-none}" != "$watched_signature" ]; then
            # An upgrade may have changed the node's command line.
            [ -z "$watched_signature" ] || is_in_watched_service "$pid" || continue
            printf '%s\n' "$signature" | grep -Eq -e "$pattern" || continue
        fi
        echo "$pid"
    done | grep -vxF -e "${lookalike_pids:-none}"
} 2> /dev/null

# Print the PIDs of all nodes of this machine. Call it in a subshell, because it clears the filters.
all_node_pids() {
    watched_signature='' lookalike_pids='' watched_user=''
    watched_pids
}

# is_stopping PID...: is any of them in a controlled shutdown? See `say_java` in look.sh.
is_stopping() {
    for pid; do
        cat "/proc/$pid"/task/*/comm | grep -qE '^SIG(TERM|INT|HUP) handler|^kafka-shutdown-' && return
    done
    return 1
} 2> /dev/null

is_any_node_stopping() {
    # shellcheck disable=SC2086 # one argument for each PID
    is_stopping $initial_node_pids
}

# unit_property NAME
unit_property() {
    [ -z "$unit" ] || timeout 10 systemctl show -p "$1" "$unit.service" | sed -n "s/^$1=//p"
} 2> /dev/null

# --- Finding other guards, and the commands of the run

# stat_field PID FIELD: print a field of /proc/PID/stat, counted from the one after the name.
stat_field() { sed 's/.*) //' "/proc/$1/stat" | cut -d ' ' -f "$2"; }

# session_start PID: print when its session began. Each guard has its own session.
session_start() { stat_field "$(stat_field "$1" 4)" 20; }

# pids_named PATTERN: print the PIDs whose command lines match. `pgrep` may not be installed. The pattern goes
# through a pipe, because another guard would find it on the command line of grep.
pids_named() {
    [ -d /proc/self ] || { pgrep -f "$1"; return; }
    # shellcheck disable=SC2062 # files, not a pattern
    printf '%s\n' "$1" | grep -alE -f - /proc/[0-9]*/cmdline | cut -d / -f 3
} 2> /dev/null

# has_newer_guard NAME: is a newer guard with this name active? It may belong to another user, who cannot kill this
# guard. A resting guard is ignored, because its run may never stop the node.
has_newer_guard() {
    for pid in $(pids_named "$1"); do
        [ "$(session_start "$pid")" -gt "$(session_start $$)" ] && return
    done
    return 1
} 2> /dev/null

# The runs of this node's older guards are gone, and those guards would start the node during a task.
kill_older_guards() {
    for pid in $(pids_named "$0"); do
        case $pid in "$$" | "$PPID") ;; *) kill "$pid" ;; esac
    done
} 2> /dev/null

# is_command_running VERB: is the run's stop, start or task command for this node still running?
is_command_running() {
    for pid in $(pids_named "kafka-rolling-restart-$1-$node_key-[0-9a-f]"); do
        case $(user_of "$pid") in "" | "$(id -u)") return 0 ;; esac
    done
    return 1
}

# May a command of the run still kill the node? Some scripts kill whatever is running after a timeout. Without a
# service, the start command is ignored, because it may run for as long as the node.
command_may_kill() {
    [ "$checks" -lt "$MAX_COMMAND_CHECKS" ] && is_command_running "(stop${watched_service:+|start})"
}

# --- First phase: follow the run until it goes silent

follow_run() {
    set_instruction rest
    while :; do
        acknowledge_instruction
        if [ "$mode" = rest ]; then
            IFS= read -r line || exit 0
            [ "$line" = rest ] || kill_older_guards
        else
            [ -n "$lookalike_pids" ] || identify_node # only once
            # shellcheck disable=SC2016 # the inner shell reads the line
            line=$(timeout "$SILENT_S" sh -c 'IFS= read -r line && echo "$line"' "$active_name") || return
        fi
        # shellcheck disable=SC2086 # one argument for each word
        set_instruction $line
    done
}

set_instruction() {
    instruction=$*
    mode=$1
    old_pid=$2
    stop_delay_s=$3
    task_limit_s=$5
}

# Respond to every `rest`, and to a `task` unless it is a heartbeat.
acknowledge_instruction() {
    if [ "$mode" = rest ] || { [ "$mode" != watch ] && [ "$instruction" != "$last_instruction" ]; }; then
        printf '\nresting\n' # the shell's startup files may have printed half a line
    fi
    last_instruction=$instruction
}

# Remember the node while its old process still runs, in order to recognise its next process.
identify_node() {
    # After a reboot, another program may have that PID.
    case $(cat "/proc/$old_pid/comm" 2> /dev/null) in
        java* | jsvc*)
            watched_signature=$(node_signature "$old_pid")
            watched_user=$(user_of "$old_pid")
            watched_service=$(service_of "$old_pid")
            ;;
    esac
    # Processes that look the same and run at the same time belong to other nodes.
    lookalike_pids=$(watched_pids | grep -vx "$old_pid" || echo none)
    initial_node_pids=$(all_node_pids)
    # Without its PID, only this tells the old process from a new one. If it is not known, the unit is not used.
    [ "$old_pid" != 0 ] || old_main_pid=$(unit_property MainPID)
    [ "$old_pid$old_main_pid" != 0 ] || unit=
}

# --- Second phase: start the node, and stay until it keeps running

bring_node_back() {
    echo acting
    log "the run that stopped this node has gone silent: starting the node once its process $old_pid has exited"
    set_limits
    checks=0    # since the run went silent
    checks_up=0 # for how long a new process has been running
    starts=0
    while sleep_until_next_check; do
        checks=$((checks + 1))
        if has_newer_guard "$active_name"; then
            log_and_exit "another run is handling this node"
        elif is_task_running; then
            wait_for_task
        else
            check_node
        fi
    done
}

set_limits() {
    checks_left_for_old_process=$((stop_delay_s / POLL_S))
    [ -n "$watched_signature" ] || [ "$stops_unit" = 1 ] || checks_left_for_old_process=$HIDDEN_STOP_CHECKS

    initial_node_count=$(printf '%s\n' "$initial_node_pids" | grep -c .)
    checks_until_stable=$CHECKS_UNTIL_STABLE
    [ "$initial_node_count" -le 1 ] || checks_until_stable=$CHECKS_UNTIL_STABLE_ON_SHARED_HOST

    export is_seen="$watched_signature" # for start_node
    max_starts=$MAX_STARTS
    # A node that cannot be seen may be recovering its logs, and a second restart would interrupt that.
    [ -n "$is_seen" ] || [ "$restarts" = 0 ] || max_starts=1

    if [ "$mode" = watch ]; then
        start_nothing_before "$CHECKS_AFTER_SILENCE"
    else
        start_nothing_before "$CHECKS_AFTER_TASK"
    fi
}

# start_nothing_before CHECK
start_nothing_before() {
    next_start_check=$1
    earliest_check_for_others=$1
}

sleep_until_next_check() {
    # shellcheck disable=SC2016 # the inner shell expands it, and `:` keeps that shell and its name alive
    sh -c 'sleep "$1"; :' "$active_name" "$POLL_S"
}

is_task_running() {
    [ "$mode" = task ] && [ "$checks" -lt $((task_limit_s / POLL_S)) ] && is_command_running task
}

wait_for_task() {
    if [ $((checks % LOG_TASK_EVERY)) = 1 ]; then
        log "a command from that run is still running: waiting for it to finish"
    fi
    start_nothing_before $((checks + CHECKS_AFTER_TASK))
}

check_node() {
    running_pids=$(watched_pids)
    # /proc may hide the processes of other users (hidepid).
    if [ -z "$running_pids$watched_signature" ]; then
        case $(unit_property ActiveState) in
            active) running_pids=$(unit_property MainPID | grep -vx 0) ;;
            deactivating) return ;;
        esac
    fi
    start_missing_neighbours
    if printf '%s\n' "$running_pids" | grep -qx -e "$old_pid" -e "${old_main_pid:-none}"; then
        wait_for_old_process
    elif [ -n "$running_pids" ]; then
        wait_until_stable
    elif [ "$checks" -ge "$next_start_check" ]; then
        send_start
    fi
}

# The stop command may have stopped other nodes of this machine, as well as this one or instead of it.
start_missing_neighbours() {
    # A node that is still stopping is counted as running, because Java 8 does not show the difference.
    missing=$((initial_node_count - $(all_node_pids | grep -c .)))
    [ -n "$running_pids" ] || missing=$((missing - 1))
    [ "$missing" -gt 0 ] || return
    [ "$checks" -ge "$earliest_check_for_others" ] && [ $((checks % START_OTHERS_EVERY)) = 0 ] || return
    is_any_node_stopping && return
    # A newer guard of another node may belong to a run that has stopped that node for a task. Check twice,
    # because that guard's process name disappears for a moment between two heartbeats.
    if has_newer_guard "$ACTIVE_PREFIX" || { sleep 1 && has_newer_guard "$ACTIVE_PREFIX"; }; then
        checks_up=0 # this guard stays until it can start the others
    else
        log "fewer nodes run on this host than before: also starting the others"
        start_all > /dev/null 2>&1 < /dev/null &
    fi
}

wait_for_old_process() {
    if ! is_stopping "$old_pid" && ! command_may_kill; then
        checks_left_for_old_process=$((checks_left_for_old_process - 1))
    fi
    [ "$checks_left_for_old_process" -gt 0 ] ||
        log_and_exit "its process is still running: not sending a start command"
}

wait_until_stable() {
    # A node that is still stopping may have to be started later.
    if is_any_node_stopping || command_may_kill; then
        return
    fi
    checks_up=$((checks_up + 1))
    [ "$checks_up" -lt "$checks_until_stable" ] || log_and_exit "it is running as process $running_pids"
}

send_start() {
    starts=$((starts + 1))
    checks_up=0
    [ "$starts" -le "$max_starts" ] ||
        log_and_exit "this node is still not running after $max_starts start commands: check it manually"
    next_start_check=$((checks + BACKOFF_CHECKS * (starts + 1)))
    log "sending start command $starts"
    start_node > /dev/null 2>&1 < /dev/null & # it may never return
}

follow_run
bring_node_back
