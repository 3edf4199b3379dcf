"""The command line of a JVM that starts fast and stays small."""

from pathlib import Path

from .jars import Jars
from .prerequisites import program

LOG_PATTERN = "%d %p %m (%c)%n"
LIGHTWEIGHT_JVM_OPTIONS = (
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Xshare:auto",
    "-XX:-UsePerfData",
)
WRITE_ARCHIVE = "-XX:ArchiveClassesAtExit="


def java_command(
    jars: Jars, directory: Path, heap: str, level: str, main_class: str, *options: str
) -> list[str]:
    """Build the command that runs a Java class, logging to stdout at ``level`` and above.

    The JVM uses the class data sharing archive, unless ``options`` make it write one.
    """
    writes_archive = any(option.startswith(WRITE_ARCHIVE) for option in options)
    archive_options = [f"-XX:SharedArchiveFile={jars.archive}"] if jars.archive.exists() else []
    return [
        program("java"),
        *LIGHTWEIGHT_JVM_OPTIONS,
        f"-Xmx{heap}",
        "-Djava.awt.headless=true",
        logging_option(jars, directory, level),
        *([] if writes_archive else archive_options),
        *options,
        "-cp",
        jars.classpath,
        main_class,
    ]


def logging_option(jars: Jars, directory: Path, level: str) -> str:
    """Write the Log4j configuration, and return the JVM option that points to it."""
    if jars.has_log4j2:
        config_file = directory / "log4j2.properties"
        config_file.write_text(
            f"rootLogger = {level}, stdout\n"
            "appender.stdout.type = Console\n"
            "appender.stdout.name = stdout\n"
            "appender.stdout.layout.type = PatternLayout\n"
            f"appender.stdout.layout.pattern = {LOG_PATTERN}\n"
        )
        return f"-Dlog4j2.configurationFile=file:{config_file}"
    config_file = directory / "log4j.properties"
    config_file.write_text(
        f"log4j.rootLogger={level}, stdout\n"
        "log4j.appender.stdout=org.apache.log4j.ConsoleAppender\n"
        "log4j.appender.stdout.layout=org.apache.log4j.PatternLayout\n"
        f"log4j.appender.stdout.layout.ConversionPattern={LOG_PATTERN}\n"
    )
    return f"-Dlog4j.configuration=file:{config_file}"
