#!/bin/sh
# Checks what systemd needs before it runs any command of a unit, whatever that command is: the services that
# the unit requires, its environment files and its working directory. `facts.py` sends this script with
# `look.sh` and `next_start.sh`, whose functions and variables it uses.
# shellcheck disable=SC2154 # the variables of the other scripts

# check_needs UNIT
check_needs() (
    [ -n "$1" ] || return 0
    for other in $(unit_property "$1" Requires) $(unit_property "$1" BindsTo); do
        case $other in *.service) ;; *) continue ;; esac
        case $(unit_property "${other%.service}" LoadState) in
            not-found) say unit_broken "its unit requires $other, which does not exist" ;;
            masked) ignores_masked_units || say unit_broken "its unit requires $other, which is masked" ;;
        esac
    done
    [ -z "$has_rebooted" ] || return 0
    systemctl show -p EnvironmentFiles "$1.service" |
        sed -En 's/^EnvironmentFiles?=(.+) [(]ignore_errors=no[)]$/\1/p' |
        while read -r path; do say_if_missing "$1" "environment file" "$path"; done
    path=$(unit_property "$1" WorkingDirectory) # an optional one begins with `!`
    may_create_directory "$1" "$path" || has_own_mounts "$1" || say_if_missing "$1" "working directory" "$path"
)

# ignores_masked_units: systemd 219 to 228 start a unit although a service that it requires is masked
ignores_masked_units() {
    systemctl --version | grep -Eq '^systemd (219|22[0-8])( |$)'
}

# may_create_directory UNIT PATH: may systemd create it for the unit? ExecStartPre cannot, as it needs it too.
may_create_directory() {
    case $2 in
        /var/lib/*) setting=StateDirectory ;;
        /var/log/*) setting=LogsDirectory ;;
        /var/cache/*) setting=CacheDirectory ;;
        /etc/*) setting=ConfigurationDirectory ;;
        *) return 1 ;;
    esac
    [ -n "$(unit_property "$1" "$setting")" ]
}

# say_if_missing UNIT DESCRIPTION PATH: a path below /run may be created for each start
say_if_missing() {
    case $3 in /run/* | /var/run/* | [!/]*) return 0 ;; esac
    is_plain "$3" && is_missing "$3" || return 0
    reason="its unit needs the $2 $3, which does not exist"
    if other=$(find_started_with "$1"); then
        say unit_doubt "$other" "$reason"
    else
        say unit_broken "$reason"
    fi
}

# find_started_with UNIT: print a service or a mount that its next start also starts, and that may create a
# path. Such a unit is inactive now, or stops with this one.
find_started_with() {
    for other in $(list_pulled_in "$1.service"); do
        case $other in *.service | *.mount) ;; *) continue ;; esac
        ! systemctl show -p LoadState -- "$other" | grep -Eq '=(not-found|masked)$' || continue
        if ! systemctl is-active -q -- "$other" || list_stopped_with "$1.service" | grep -qwF -e "$other"; then
            say "$other"
            return
        fi
    done
    return 1
}
