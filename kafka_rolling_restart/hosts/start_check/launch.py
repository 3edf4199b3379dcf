"""Describe what the scripts that inspect a unit are unsure of. Pure functions."""

from kafka_rolling_restart.hosts.start_check.listeners import Pairs

# For each reason why the JVM options were not checked, the text of the note.
SKIPPED = {
    "wrapper": "its unit does not run kafka-server-start directly",
    "mounts": "its unit has bind mounts or a root directory of its own",
    "changed_variables": "its unit has UnsetEnvironment= or PAMName=, which may change them",
    "unreadable_file": "the node's user cannot read an environment file of its unit",
    "unusual_file": "an environment file of its unit is over 256 KiB, or has a space in its path",
    "busctl": "`busctl` could not read the variables of its unit",
    "java": "the Java of its next start was not found",
    "more_options": (
        "Java also reads options from a file, or from a variable such as JAVA_TOOL_OPTIONS"
    ),
    "value": (
        "{variable} in its unit has a quote, a comment or a special character inside its value. "
        "systemd may pass that on to Java, and the start would then fail. To allow the check, "
        "remove it from the value"
    ),
}


def describe_skipped(response: Pairs) -> tuple[str, ...]:
    """Return the reasons why the JVM options were not checked, other than a lack of privileges."""
    texts = []
    for key, value in response:
        reason, _, variable = value.partition(" ")
        if key in ("launch_skipped", "check_launch_skipped") and reason in SKIPPED:
            texts.append(SKIPPED[reason].format(variable=variable))
    return tuple(texts)


def describe_doubts(response: Pairs) -> tuple[str, ...]:
    """Return a warning for each fault that the start itself may still correct."""
    warnings = []
    for key, value in dict.fromkeys(response):
        if key == "check_launch_doubt":
            reason = value
            exception = "its edited start script or an earlier command of its unit corrects it"
        elif key == "unit_doubt":
            other_unit, _, reason = value.partition(" ")
            exception = f"a unit that starts with it, such as {other_unit}, creates that path"
        elif key == "empty_doubt":
            reason = f"its properties file {dict(response).get('properties', '')} is empty"
            exception = "its unit generates or mounts that file, or overrides supply every setting"
        else:
            continue
        warnings.append(
            f"it may fail to start: {reason}. Fix this before its turn, unless {exception}"
        )
    return tuple(warnings)
