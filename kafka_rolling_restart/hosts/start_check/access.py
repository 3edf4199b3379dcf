"""Describe what the start check has found closed to the node's user. Pure functions.

The usual cause is that root has created a file or a directory. The check reports one only if it ran
with the user and the groups of the next process.
"""

from pathlib import PurePosixPath

from kafka_rolling_restart.hosts.start_check.listeners import Pairs
from kafka_rolling_restart.text import quoted

FAILS = "the node would fail to start"
FAILS_OR_SKIPS = f"{FAILS}, or run without that directory"
OPEN_PARENTS = "and `chmod a+x` on any closed directory above it"
# For each key of the response: what the user cannot do, the result, and the fix.
DENIALS = {
    "denied_file": ("read {path}", FAILS, "`chown {user} {path}`, " + OPEN_PARENTS),
    "denied_jars": ("read the jars in {path}", FAILS, "`chmod -R a+rX {path}`, " + OPEN_PARENTS),
    "denied_script": ("run {path}", FAILS, "`{open_release}`, " + OPEN_PARENTS),
    "check_unusable_gc_dir": (
        "create Java's GC log in {path}",
        FAILS,
        "`install -d -o {user} {path}`",
    ),
    "check_unwritable_dir": (
        "write to the log directory {path}, or use the files in it",
        FAILS_OR_SKIPS,
        "`chown -R {user} {path}`, once its disk is mounted",
    ),
    "check_uncreatable_dir": (
        "create the log directory {path}",
        FAILS_OR_SKIPS,
        "`mkdir -p {path} && chown {user} {path}`, once its disk is mounted",
    ),
    "check_unreachable_dir": (
        "reach the log directory {path}",
        FAILS_OR_SKIPS,
        "`mkdir -p {path} && chown -R {user} {path}`, once its disk is mounted, " + OPEN_PARENTS,
    ),
}


def describe_denials(pairs: Pairs) -> tuple[str, ...]:
    """Return a warning for each path in a response that the node's user cannot use, and one if the
    next process will have another user."""
    values = dict(pairs)
    user = quoted(values.get("user", ""))
    warnings = []
    if next_user := values.get("next_user"):
        warnings.append(
            f"its unit will start it as the user {quoted(next_user)} instead of {user}, and that "
            "user's access was not checked. Make sure that the user exists, and can read the "
            "release and the configuration. Give it the log directories and the directory of "
            "server.log while the node is stopped, as with --while-stopped"
        )
    if script := values.get("missing_script"):
        warnings.append(
            f"its unit runs {quoted(script)}, which does not exist, so {FAILS}. Install the "
            "release, or correct the unit or its link, before the node is started"
        )
    for key, path in dict.fromkeys(pairs):
        if key == "denied_jars" and "denied_script" in values:
            continue  # the fix for the script opens them too
        if key in DENIALS:
            action, result, fix = DENIALS[key]
            template = (
                f"the user {{user}} cannot {action}, so {result}. Unless its start fixes the "
                f"permissions, run this as root before its turn: {fix}"
            )
            command = _command_to_open_release(path) if key == "denied_script" else ""
            warnings.append(template.format(user=user, path=quoted(path), open_release=command))
    return tuple(warnings)


def _command_to_open_release(start_script: str) -> str:
    """Return a command that opens a release's scripts and jars, but not its configuration, which
    may hold secrets. Confluent's scripts have no suffix, and may share /usr/bin with others."""
    script = PurePosixPath(start_script)
    release = script.parent.parent
    libs = release / ("libs" if script.suffix else "share/java/kafka")
    scripts = quoted(str(script.parent))
    return (
        f"chmod a+rx {quoted(str(release))} {scripts} {scripts}/kafka-* && "
        f"chmod -R a+rX {quoted(str(libs))}"
    )


def describe_forbidden_file(user: str, path: str) -> str:
    """Return why a node cannot start, if its unit will leave its properties file as it is."""
    fix = f"chown {quoted(user)} {quoted(path)}"
    return f"the user {user} cannot read {path} (as root, run `{fix}`, {OPEN_PARENTS})"
