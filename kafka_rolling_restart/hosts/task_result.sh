# shellcheck shell=sh
# The queries for the result that a command has left on its host, see `task_result.py`. This follows `look.sh`.

# is_own_directory PATH: anybody can read a command's name in the list of processes, and create such a path
is_own_directory() {
    # shellcheck disable=SC3067 # every shell has -O
    [ -d "$1" ] && [ ! -L "$1" ] && [ -O "$1" ]
}

# task_result NAME: the end of the output of the command with this name, and its exit code
task_result() {
    for directory in "${TMPDIR:-/tmp}/$1".*; do
        is_own_directory "$directory" || continue
        { tail -c 60000 < "$directory/output" && echo; } | last_lines 60000 | sed 's/^/output /'
        say_line status "$directory/status" # last, because only the end of a long response is kept
    done
} 2> /dev/null

# remove_task_result NAME
remove_task_result() {
    for directory in "${TMPDIR:-/tmp}/$1".*; do
        is_own_directory "$directory" && rm -rf "$directory"
    done
} 2> /dev/null
