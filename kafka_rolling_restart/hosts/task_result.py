"""Keep the result of a command such as --while-stopped on its host until this run has read it.

A connection can die unnoticed, so the host cannot tell whether its output has arrived. It keeps the
output and the exit code in a private directory, which is named after the command.
"""

import shlex
from contextlib import suppress

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, Queries, parse
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.parallel import CallTimedOut

# The output may hold secrets, so the host removes it after an hour if this run has not. This is a
# new shell, because a process with the command's name would count as that command.
EXPIRE = (
    "n=0; while [ -e output ] && [ $n -lt 720 ]; do sleep 5; n=$((n + 1)); done; "
    'rm -f output status; rmdir "$PWD"'
)


def detached(line: str, name: str = "") -> str:
    """Return a script that runs a line, and then prints its output and exits with its code. The
    output goes to a file, because a command that writes to a broken connection would be killed.

    With a ``name``, the result stays on the host, if there is room for a directory: on a full disk,
    only an empty file can be created.
    """
    directory = f'$(mktemp -d "${{TMPDIR:-/tmp}}/{name}.XXXXXX" 2> /dev/null)' if name else ""
    keep = f'(cd "$d" || exit; echo $s > status; sh -c {shlex.quote(EXPIRE)} &) > /dev/null 2>&1'
    steps = [
        "trap '' HUP",
        f"d={directory}",
        'if [ -n "$d" ]; then f=$d/output; else f=$(mktemp) || exit; fi',
        f'{{ {line}; }} > "$f" 2>&1',
        "s=$?",
        f'[ -z "$d" ] || {keep}',
        "trap '' PIPE",
        'tail -c 60000 "$f"',
        '[ -n "$d" ] || rm -f "$f"',
        "exit $s",
    ]
    return "; ".join(steps)


def read_result(queries: Queries, name: str, shown: str, seconds: float) -> CommandResult | None:
    """Return the result of the command with this name, which has exited. Return None if it has left
    no exit code. Raises `SshError`."""
    response = parse(queries.send(QUERY_TIMEOUT_S, "task_result", name))
    status = dict(response).get("status", "")
    if not status.isdecimal():
        return None
    output = "\n".join(value for key, value in response if key == "output")
    return CommandResult(shown, int(status), output.strip(), seconds)


def remove_result(queries: Queries, name: str) -> None:
    """Remove the result of a command that has exited. If that fails, the host does it later."""
    with suppress(SshError, CallTimedOut):
        queries.send_briefly(QUERY_TIMEOUT_S, "remove_task_result", name)
