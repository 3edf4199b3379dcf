#!/bin/sh
# Starts a node that a run has stopped if the run falls silent. `guard.py` sends this script to the node's host,
# after $node (its name), $pattern (for the command lines of nodes), $restarts (1: the start command stops a node
# that runs), start_node(), and start_all() for all nodes of this machine, which does no harm to running ones.
# The script reads these lines:
#   watch PID SECONDS   the node is about to be stopped: PID is its process, which may run for SECONDS before
#                       it begins to stop; 0: it cannot be seen, so start commands are sent anyway
#   task PID SECONDS N LIMIT
#                       the same, and tasks run while the node is down, for at most LIMIT s; the answer is
#                       `resting`
#   rest                do nothing, whatever happens; the answer is `resting`
# When the guard begins to act, it prints `acting`, and reads no more lines. While it waits, its command lines do
# not contain `kafka`: a stop command may be `pkill -f kafka`.

SILENT_S=120 # without a line
LOOK_S=3
QUIET=40 # checks after the end of a task
LONGEST=1200 # checks in which a command of the run may be at work
busy=rolling-restart-watch-${0##*-} # the name of a process while a guard watches or acts, but not while it rests
PATH=$PATH:/usr/bin:/bin:/usr/sbin:/sbin
trap '' HUP PIPE
unset TMOUT # in bash, `read` would end after that time
log() { timeout 3 logger -t kafka-rolling-restart "$node: $*" 2> /dev/null || :; }

# words PID: what identifies the node of a process: its main class and properties file, or all that an old
# kernel shows of its command line
words() {
    text=$(tr '\000' ' ' < "/proc/$1/cmdline")
    printf '%s\n' "$text" | grep -Eo -e "($pattern).*" || printf '%s\n' "$text"
} 2> /dev/null

# user_of PID: the user who has started it. The owner of its folder is the user it acts as: root for `su`.
user_of() {
    sed -n 's/^Uid:[[:space:]]*\([0-9]*\).*/\1/p' "/proc/$1/status"
} 2> /dev/null

# service_of PID: the system service that it runs in, which only root can choose
service_of() {
    grep -m 1 -o ':/system[.]slice/.*[.]service' "/proc/$1/cgroup"
} 2> /dev/null

# may_be_node PID: any account can start a process that looks like the node, but not as its user or in its
# service. If the node was not seen, its user is not known.
may_be_node() {
    [ -n "$user" ] || return 0
    case $(user_of "$1") in 0 | "$user") return ;; esac
    [ -n "$unit" ] && [ "$(service_of "$1")" = "$unit" ]
}

# Print the pids of the watched node, without processes that ran at the same time with the same words. If the
# node had exited before it was seen, any node that started since counts.
pids() {
    for folder in /proc/[0-9]*; do
        IFS= read -r name < "$folder/comm" || continue
        case $name in java* | jsvc*) ;; *) continue ;; esac
        may_be_node "${folder#/proc/}" || continue
        its=$(words "${folder#/proc/}")
        if [ "${its:-none}" != "$own" ]; then
            # an upgrade may have changed its command line
            [ -z "$own" ] || { [ -n "$unit" ] && [ "$(service_of "${folder#/proc/}")" = "$unit" ]; } || continue
            printf '%s\n' "$its" | grep -Eq -e "$pattern" || continue
        fi
        echo "${folder#/proc/}"
    done | grep -vxF -e "${beside:-none}"
} 2> /dev/null

# nodes: print the pids of all nodes of this machine
nodes() {
    # shellcheck disable=SC2030,SC2031 # for `pids` alone
    own='' beside='' user=''
    pids
}

# is_stopping PID...: is one of them in its graceful stop? See `say_java` in look.sh.
is_stopping() {
    for pid; do
        cat "/proc/$pid"/task/*/comm | grep -qE '^SIG(TERM|INT|HUP) handler|^kafka-shutdown-' && return
    done
    return 1
} 2> /dev/null

# stat PID FIELD: a field of /proc/PID/stat, counted after the name
stat() { sed 's/.*) //' "/proc/$1/stat" | cut -d ' ' -f "$2"; }

# born PID: when its session began; each guard has its own
born() { stat "$(stat "$1" 4)" 20; }

# pids_named PATTERN: print the pids whose command lines match. `pgrep` may not be installed. The pattern goes through
# a pipe: on the command line of grep, another guard would find it.
pids_named() {
    [ -d /proc/self ] || { pgrep -f "$1"; return; }
    # shellcheck disable=SC2062 # files, not a pattern
    printf '%s\n' "$1" | grep -alE -f - /proc/[0-9]*/cmdline | cut -d / -f 3
} 2> /dev/null

# is_followed NAME: is a younger guard of this name at work? It may belong to another user, whose processes cannot
# end this guard. A guard that rests does not count: its run may never stop the node.
is_followed() {
    for pid in $(pids_named "$1"); do
        [ "$(born "$pid")" -gt "$(born $$)" ] && return
    done
    return 1
} 2> /dev/null

# End older guards of this node: their runs are gone, and they would start the node while a task runs.
end_others() {
    for other in $(pids_named "$0"); do
        case $other in "$$" | "$PPID") ;; *) kill "$other" ;; esac
    done
} 2> /dev/null

# runs VERB: is this command of the run still at work? Its name has the same key as that of this script.
runs() {
    for pid in $(pids_named "kafka-rolling-restart-$1-${0##*-}-[0-9a-f]"); do
        case $(user_of "$pid") in "" | "$(id -u)") return 0 ;; esac
    done
    return 1
}

# may_act: may its stop or start command still end the node, such as a script that kills what runs after 2 min?
# Without a unit, a start command may run for as long as the node.
may_act() { [ "$looks" -lt "$LONGEST" ] && runs "(stop${unit:+|start})"; }

set -- rest
while :; do
    # start files of the shell may have printed half a line
    [ "$1" = watch ] || [ "$*" = "$answered" ] || printf '\nresting\n'
    answered=$*
    if [ "$1" = rest ]; then
        answered=
        IFS= read -r line || exit 0
        [ "$line" = rest ] || end_others
    else
        [ -n "$beside" ] || {
            # after a boot of the host, another program may have the pid
            case $(cat "/proc/$2/comm" 2> /dev/null) in
                java* | jsvc*) own=$(words "$2") user=$(user_of "$2") unit=$(service_of "$2") ;;
            esac
            beside=$(pids | grep -vx "$2" || echo none)
            all=$(nodes)
        }
        # shellcheck disable=SC2016 # the inner shell reads the line
        line=$(timeout "$SILENT_S" sh -c 'IFS= read -r line && echo "$line"' "$busy") || break
    fi
    # shellcheck disable=SC2086 # its words
    set -- $line
done

echo acting
log "the run that stopped this node has gone silent: starting the node once its process $2 has exited"
patience=$(($3 / 3)) # in checks, because a clock may be set
count=$(printf '%s\n' "$all" | grep -c .)
enough=40 # checks in which it runs: without a controller, it exits after 60 s. Others may need 330 s to stop.
[ "$count" -le 1 ] || enough=110
most=36 # start commands, in almost 3 hours: the network may be away
export is_seen="$own"
[ -n "$own" ] || [ "$restarts" = 0 ] || most=1 # it may run unseen, and recover its logs
looks=0 lives=0 starts=0 next=5 # the last command may still take effect
[ "$1" = watch ] || next=$QUIET
first=$next # nothing is started before
# shellcheck disable=SC2016 # as above
while sh -c 'sleep "$1"; :' "$busy" "$LOOK_S"; do
    looks=$((looks + 1))
    ! is_followed "$busy" || { log "another run is handling this node" && exit; }
    if [ "$1" = task ] && [ "$looks" -lt $(($5 / 3)) ] && runs task; then
        [ $((looks % 200)) != 1 ] || log "a command from that run is still running: waiting for it to finish"
        next=$((looks + QUIET)) first=$next
        continue
    fi
    running=$(pids)
    # The stop command may have reached other nodes, also or instead. Nodes that are stopping count as running;
    # Java 8 does not show that.
    missing=$((count - $(nodes | grep -c .)))
    [ -n "$running" ] || missing=$((missing - 1))
    # shellcheck disable=SC2086 # pids
    if [ "$missing" -gt 0 ] && [ "$looks" -ge "$first" ] && [ $((looks % 5)) = 0 ] && ! is_stopping $all; then
        # A younger guard of another node may belong to a run that has stopped that node for a task. Between two
        # lines from its run it has no such name for a moment.
        if is_followed rolling-restart-watch- || { sleep 1 && is_followed rolling-restart-watch-; }; then
            lives=0 # this guard stays until it can start the others
        else
            log "fewer nodes run on this host than before: also starting the others"
            start_all > /dev/null 2>&1 < /dev/null &
        fi
    fi
    if printf '%s\n' "$running" | grep -qx "$2"; then
        is_stopping "$2" || may_act || patience=$((patience - 1))
        [ "$patience" -gt 0 ] || { log "its process is still running: not sending a start command" && exit; }
    elif [ -n "$running" ]; then
        # shellcheck disable=SC2086 # pids
        { is_stopping $all || may_act; } && continue # the stop command may also have reached another node
        lives=$((lives + 1))
        [ "$lives" -lt "$enough" ] || { log "it is running as process $running" && exit; }
    elif [ "$looks" -ge "$next" ]; then
        starts=$((starts + 1)) lives=0
        [ "$starts" -le "$most" ] || { log "this node is still not running after $most start commands: check it manually" && exit; }
        next=$((looks + 5 * (starts + 1)))
        log "sending start command $starts"
        start_node > /dev/null 2>&1 < /dev/null & # it may never return
    fi
done
