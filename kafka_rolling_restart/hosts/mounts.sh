# shellcheck shell=sh
# The queries about the mounts that hold a node's log directories, see `mounts.py`. This follows `look.sh`.

# say_mounts_above PATH: the device, the type and the mount point of each mount on the way to a path. The
# mount point keeps its octal escapes.
say_mounts_above() {
    escaped=$(say "$1" | sed 's/\\/\\134/g; s/ /\\040/g') # as in the table
    say "$mount_table" | while read -r _ _ device _ point others; do
        others=${others#* - }
        case $escaped/ in "${point%/}"/*) say mount "$device" "${others%% *}" "$point" ;; esac
    done
}

# list_covered PID: the directories whose `.lock` the process has open on another device than the one that its
# path leads to now. The link to a deleted file ends in " (deleted)", so it does not match.
list_covered() {
    # shellcheck disable=SC2016 # the inner shell has all of it
    as_owner 5 / sh -c 'for file in $(find "$0/fd" -lname "*/.lock"); do
            directory=$(readlink "$file") && opened=$(stat -L -c %d "$file") &&
                current=$(stat -L -c %d "$0/root${directory%/*}") &&
                [ "$opened" != "$current" ] && printf "%s\n" "${directory%/*}"
        done' "/proc/$1"
}

# has_booted: has the boot finished? Without systemd, it is assumed to take 90 s.
has_booted() {
    case $(systemctl is-system-running) in
        running | degraded) ;;
        *) [ ! -d /run/systemd/system ] && [ "$(cut -d . -f 1 /proc/uptime)" -ge 90 ] ;;
    esac
}

# --- The queries

# log_mounts OWNER PID DIRECTORY...: where each directory is, and the devices on which a process holds locks.
# PID may be 0. Only `covered`, and links in private directories, need the privileges of the owner.
log_mounts() {
    owner=$1
    pid=$2
    shift 2
    mount_table=$(cat /proc/self/mountinfo) || return
    say clock "$(date +%s)"
    sed -n "/->/d; s/^.* POSIX .* $pid \([0-9a-f]*:[0-9a-f]*\):[0-9]* .*/lock \1/p" /proc/locks
    list_covered "$pid" | head -n 100 | sed 's/^/covered /'
    ! has_booted || say booted yes
    findmnt --fstab -rn -o TARGET | sed 's/^/listed /'
    for directory; do
        path=$(as_owner 2 / readlink -m -- "$directory" | head -n 1)
        say path "${path:-$directory}"
        say_mounts_above "${path:-$directory}"
    done
} 2> /dev/null

# boot_order OWNER PROGRAM UNIT MOUNT_POINT...: what a boot does with each mount, and with the unit that runs PROGRAM.
# This also follows `start_check.sh`. Without systemd, there is no `point`.
boot_order() {
    # shellcheck disable=SC2034 # for `as_owner`
    owner=$1
    ! formats_at_start "$2" "$3" || say formats yes
    read_unit "$3"
    [ -z "$unit_prelude" ] || say prelude yes
    say unit_after "$([ -z "$3" ] || systemctl show -p After "$3.service" | cut -d = -f 2-)"
    shift 3
    for point; do
        shown=$(systemctl show -p FragmentPath -p Before -p RequiredBy -p WantedBy "$point") || continue
        say point "$point"
        say "$shown" | sed 's/=/ /'
        ! options=$(findmnt --fstab -n -o OPTIONS "$point") || say fstab "$options"
    done
} 2> /dev/null
