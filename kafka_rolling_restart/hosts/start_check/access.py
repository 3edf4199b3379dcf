"""Describe what the start check has found closed to the node's user. Pure functions.

The usual cause is that root has created a file or a directory. The check reports one only if it ran
with the user and the groups of the next process.
"""

from kafka_rolling_restart.hosts.start_check.listeners import Pairs
from kafka_rolling_restart.text import quoted

FAILS = "the node would fail to start"
FAILS_OR_SKIPS = f"{FAILS}, or run without that directory"
OPEN_PARENTS = "and `chmod o+x` on any closed directory above it"
# For each key of the response: what the user cannot do, the result, and the fix.
DENIALS = {
    "denied_file": ("read {path}", FAILS, "`chown {user} {path}`, " + OPEN_PARENTS),
    "denied_jars": ("read the jars in {path}", FAILS, "`chmod -R a+rX {path}`, " + OPEN_PARENTS),
    "check_unwritable_dir": (
        "write to the log directory {path}, or use the files in it",
        FAILS_OR_SKIPS,
        "`chown -R {user} {path}`",
    ),
    "check_uncreatable_dir": (
        "create the log directory {path}",
        FAILS_OR_SKIPS,
        "`mkdir -p {path} && chown {user} {path}`, once its disk is mounted",
    ),
    "check_unreachable_dir": (
        "reach the log directory {path}",
        FAILS_OR_SKIPS,
        "`mkdir -p {path} && chown -R {user} {path}`, " + OPEN_PARENTS,
    ),
}


def describe_denials(pairs: Pairs) -> tuple[str, ...]:
    """Return a warning for each path in a response that the node's user cannot use."""
    user = quoted(dict(pairs).get("user", ""))
    warnings = []
    for key, path in dict.fromkeys(pairs):
        if key in DENIALS:
            action, result, fix = DENIALS[key]
            template = (
                f"the user {{user}} cannot {action}, so {result}. Unless its start fixes the "
                f"permissions, run this as root before its turn: {fix}"
            )
            warnings.append(template.format(user=user, path=quoted(path)))
    return tuple(warnings)


def describe_forbidden_file(user: str, path: str) -> str:
    """Return why a node cannot start, if its unit will leave its properties file as it is."""
    fix = f"chown {quoted(user)} {quoted(path)}"
    return f"the user {user} cannot read {path} (as root, run `{fix}`, {OPEN_PARENTS})"
