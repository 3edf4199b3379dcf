"""Start scripts that treat variables as Kafka's do, and units with the verdict on their launch.

tests/lab/test_unit_launch.py imitates systemd. tests/systemd/test_unit_launch.py uses the real one,
and also confirms each verdict by launching Java.
"""

from dataclasses import dataclass, field

SECRET = "hunter2"
SERVER_START = """#!/bin/bash
if [ -z "$KAFKA_HEAP_OPTS" ]; then
    export KAFKA_HEAP_OPTS=-Xmx256m
fi
exec "$(dirname "$0")/kafka-run-class.sh" kafka.Kafka "$@"
"""
RUN_CLASS = """#!/bin/bash
release=$(dirname "$0")/..
for jar in "$release"/libs/*.jar; do classes=${classes:+$classes:}$jar; done
logs=${LOG_DIR:-$release/logs}
mkdir -p "$logs"
if [ -z "$KAFKA_JVM_PERFORMANCE_OPTS" ]; then
    KAFKA_JVM_PERFORMANCE_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
fi
if [ -z "$KAFKA_GC_LOG_OPTS" ] || [ "$GC_LOG_ENABLED" = true ]; then
    KAFKA_GC_LOG_OPTS="-Xlog:gc*:file=$logs/kafkaServer-gc.log:time,tags:filecount=10,filesize=100M"
fi
JAVA=${JAVA_HOME:+$JAVA_HOME/bin/}java
exec "$JAVA" $KAFKA_HEAP_OPTS $KAFKA_JVM_PERFORMANCE_OPTS $KAFKA_GC_LOG_OPTS $KAFKA_OPTS \\
    "-Dkafka.logs.dir=$logs" -Dlog4j2.configurationFile=/etc/kafka/log4j2.properties \\
    -cp "$classes" "$@"
"""
# This stands for another version of Java, which has removed one option and unlocked others. The
# error is that of Java 25.
NEXT_JAVA = """#!/bin/sh
case "$*" in *+UseBiasedLocking*)
    echo "Unrecognized VM option 'UseBiasedLocking'"
    echo "Error: Could not create the Java Virtual Machine."
    echo "Error: A fatal exception has occurred. Program will exit."
    exit 1 ;;
esac >&2
exec {java} -XX:+UnlockExperimentalVMOptions "$@"
"""
# Run as root in the directory {dir}, which also has agent.jar and jdk/bin/java.
MAKE_FILES = """
echo 'rules: [{pattern: none}]' | tee rules.yml private.yml > shared.yml
cp agent.jar private.jar && touch private.env
chmod 600 private.* && chmod 640 shared.yml
echo -XX:+UnlockExperimentalVMOptions > unlock.options
"""

REFUSED = "refused"
WARNED = "warned"
SOUND = "sound"
UNKNOWN = "unknown"  # it would fail, but the check cannot be sure of that


@dataclass(frozen=True)
class Launch:
    """{dir} stands for a directory with the files above, and {start} for Kafka's start script with
    its arguments."""

    name: str
    verdict: str
    variables: dict[str, str] = field(default_factory=dict)
    """Those of Environment=."""
    reason: str = ""
    file: str | None = None
    """The content of an environment file."""
    unit: tuple[str, ...] = ()
    """Further lines of the unit."""
    command: str = "{start}"
    edit: str = ""
    """A line that was added at the top of kafka-server-start.sh."""
    note: str = ""
    """A part of the reason why the plan says "partly checked"."""


def heap(options):
    return {"KAFKA_HEAP_OPTS": options}


def opts(options):
    return {"KAFKA_OPTS": options}


TYPO = heap("-Xmx400mb")
TYPO_REASON = "Invalid maximum heap size: -Xmx400mb"
NEXT_HOME = {"JAVA_HOME": "{dir}/jdk"}
LOCKED = "-XX:G1NewSizePercent=20"
EXPORTER = "-javaagent:{dir}/agent.jar=127.0.0.1:19404:"
EXPORT_IN_IF = 'if [ -z "$KAFKA_HEAP_OPTS" ]; then\n    export KAFKA_OPTS=-Da=b\nfi'
INNER_COMMENT = f'KAFKA_OPTS="-Da=b \\\n# -Dpw={SECRET} \\\n  -Dc=d"\n'

LAUNCHES = [
    Launch("no variables", SOUND),
    Launch("new heap", SOUND, heap("-Xms64m -Xmx400m")),
    Launch("typo", REFUSED, TYPO, TYPO_REASON),
    Launch("typo behind a shell", REFUSED, TYPO, TYPO_REASON, command="/bin/sh -c 'exec {start}'"),
    Launch("typo after mkdir", REFUSED, TYPO, TYPO_REASON, unit=("ExecStartPre=/bin/mkdir -p /",)),
    Launch(
        "option of Java 8",
        REFUSED,
        {"KAFKA_GC_LOG_OPTS": "-Xloggc:/dev/null -XX:+PrintGCDateStamps"},
        "Unrecognized VM option 'PrintGCDateStamps'",
    ),
    Launch(
        "option that the script replaces",
        SOUND,
        {"KAFKA_GC_LOG_OPTS": "-XX:+PrintGCDateStamps", "GC_LOG_ENABLED": "true"},
    ),
    Launch("ignored option", SOUND, opts("-XX:+Typo -XX:+IgnoreUnrecognizedVMOptions")),
    Launch("initial heap too large", REFUSED, heap("-Xms1g -Xmx400m"), "(-Xms1g) larger than"),
    Launch("later maximum", SOUND, heap("-Xms300m -Xmx200m") | opts("-Xmx1G")),
    # Which Java
    Launch("removed option", REFUSED, NEXT_HOME | opts("-XX:+UseBiasedLocking"), "jdk/bin/java"),
    Launch(
        "removed option with a new PATH",
        REFUSED,
        {"PATH": "{dir}/jdk/bin:/usr/bin:/bin"} | opts("-XX:+UseBiasedLocking"),
        "UseBiasedLocking",
    ),
    Launch(
        "deleted Java", REFUSED, {"JAVA_HOME": "{dir}/jdk-17.0.1"}, "jdk-17.0.1, where bin/java"
    ),
    Launch("option of the next Java", SOUND, NEXT_HOME | opts(LOCKED)),
    Launch("the same with this Java", REFUSED, opts(LOCKED), "G1NewSizePercent"),
    Launch(
        "unlocked by Java's own variable",
        SOUND,
        opts(LOCKED) | {"JAVA_TOOL_OPTIONS": "-XX:+UnlockExperimentalVMOptions"},
        note="also reads options",
    ),
    Launch(
        "unlocked in a file", SOUND, opts(f"@{{dir}}/unlock.options {LOCKED}"), note="from a file"
    ),
    # Agents
    Launch("exporter", SOUND, opts(EXPORTER + "{dir}/rules.yml")),
    Launch("missing agent", REFUSED, opts("-javaagent:{dir}/new.jar=a=b"), "new.jar, which is"),
    Launch("private agent", REFUSED, opts("-javaagent:{dir}/private.jar"), "private.jar"),
    Launch("missing rules", REFUSED, opts(EXPORTER + "{dir}/rules.yaml"), "rules.yaml"),
    Launch("private rules", REFUSED, opts(EXPORTER + "{dir}/private.yml"), "private.yml"),
    Launch(
        "rules for a new group",
        SOUND,
        opts(EXPORTER + "{dir}/shared.yml"),
        unit=("SupplementaryGroups=root",),
    ),
    Launch(
        "rules that the unit mounts",
        SOUND,
        opts(EXPORTER + "{dir}/private.yml"),
        unit=("BindReadOnlyPaths={dir}/rules.yml:{dir}/private.yml",),
        note="bind mounts",
    ),
    # Words that are not options
    Launch(
        "variable", REFUSED, opts("$KAFKA_OPTS -Da=b"), "KAFKA_OPTS in its unit contains $KAFKA"
    ),
    Launch("variable in a path", REFUSED, opts("-javaagent:$HOME/agent.jar"), "$HOME/agent.jar"),
    Launch("password with a space", REFUSED, opts(f"-Dpw=my {SECRET}"), "is not an option"),
    Launch("missing space", UNKNOWN, heap(f"-Xmx1g-Dpw={SECRET}")),
    Launch("option with an argument", SOUND, opts("--add-opens java.base/java.io=ALL-UNNAMED")),
    # Environment files
    Launch("typo in a file", REFUSED, {}, TYPO_REASON, file="KAFKA_HEAP_OPTS='-Xmx400mb'\r\n"),
    Launch(
        "typo on a continued line",
        REFUSED,
        reason=TYPO_REASON,
        file='# heap\nKAFKA_HEAP_OPTS="-Xms64m \\\n    -Xmx400mb"\n',
    ),
    Launch("comment after a value", REFUSED, {}, "not an option", file="KAFKA_OPTS=-Da=b # new\n"),
    Launch("overridden typo", SOUND, TYPO, file="KAFKA_HEAP_OPTS = -Xmx400m"),
    Launch("ignored lines", SOUND, file="export KAFKA_HEAP_OPTS=-Xmx4mb\n#KAFKA_OPTS=-Xmx4mb\n"),
    Launch("missing file", REFUSED, TYPO, TYPO_REASON, unit=("EnvironmentFile=-{dir}/no.env",)),
    Launch(
        "private file",
        UNKNOWN,
        TYPO,
        unit=("EnvironmentFile={dir}/private.env",),
        note="cannot read an environment file",
    ),
    # The value may be replaced
    Launch("edited script", WARNED, TYPO, TYPO_REASON, edit="export KAFKA_HEAP_OPTS=-Xmx400m"),
    Launch("indented edit", WARNED, TYPO, TYPO_REASON, edit="    export KAFKA_HEAP_OPTS=-Xmx400m"),
    Launch(
        "edit inside an if",
        WARNED,
        opts("-Xmx400mb"),
        "edited start script",
        edit=EXPORT_IN_IF,
    ),
    Launch("typo in another variable", REFUSED, TYPO, TYPO_REASON, edit=EXPORT_IN_IF),
    Launch(
        "deleted Java with such an edit",
        REFUSED,
        {"JAVA_HOME": "{dir}/jdk-17.0.1"},
        "where bin/java",
        edit=EXPORT_IN_IF,
    ),
    Launch(
        "exported variable unlocks an option",
        WARNED,
        {"KAFKA_JMX_OPTS": "-XX:+UnlockExperimentalVMOptions -javaagent:{dir}/new.jar"}
        | opts(LOCKED),
        "new.jar",
        edit=EXPORT_IN_IF.replace("KAFKA_OPTS=-Da=b", "KAFKA_JMX_OPTS=${KAFKA_JMX_OPTS% *}"),
    ),
    Launch("such an edit with a sound unit", SOUND, opts("-Dc=d"), edit=EXPORT_IN_IF),
    Launch("script reads a file", WARNED, TYPO, TYPO_REASON, edit="[ -f /a ] && . /a"),
    Launch("edited script with a sound unit", SOUND, heap("-Xmx1g"), edit="export KAFKA_OPTS=-Da"),
    Launch("ExecStartPre", WARNED, TYPO, TYPO_REASON, file="", unit=("ExecStartPre=/bin/date",)),
    Launch("shell command", WARNED, TYPO, TYPO_REASON, command="/bin/sh -c 'export A=b; {start}'"),
    # Not certain
    Launch("wrapper", UNKNOWN, TYPO, command="/usr/bin/env A=b {start}", note="directly"),
    Launch("inner quotes", UNKNOWN, TYPO, file='KAFKA_OPTS=-Da="b"\n', note="KAFKA_OPTS in"),
    Launch(
        "comment after quotes",
        UNKNOWN,
        file=f'KAFKA_OPTS="-Da={SECRET}" # new\n',
        note="KAFKA_OPTS in",
    ),
    Launch("comment in a continued value", UNKNOWN, file=INNER_COMMENT, note="KAFKA_OPTS in"),
    Launch(
        "comment in a quoted value",
        UNKNOWN,
        file=INNER_COMMENT.replace("\\", ""),
        note="KAFKA_OPTS in",
    ),
    Launch(
        "typo beside such a comment",
        REFUSED,
        TYPO,
        TYPO_REASON,
        file=INNER_COMMENT,
        note="KAFKA_OPTS in",
    ),
    Launch(
        "comments between values", SOUND, file='# "a" \\\n# b\nKAFKA_OPTS="-Da \\\n -Db"\n# c\n'
    ),
    Launch(
        "removed variable",
        SOUND,
        TYPO,
        unit=("UnsetEnvironment=KAFKA_HEAP_OPTS",),
        note="UnsetEnvironment=",
    ),
]
