"""The Java libraries that the lab runs, fetched once with Maven."""

import hashlib
import os
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .prerequisites import program

HERE = Path(__file__).parent
# The pom file and Maven options for each Kafka version.
POMS = {
    "2.8": (HERE / "pom-old.xml", "-Dkafka=2.8.2"),
    "3.3": (HERE / "pom-old.xml", "-Dkafka=3.3.2"),
    "3.8": (HERE / "pom-old.xml", "-Dkafka=3.8.1"),
    "3.9": (HERE / "pom.xml",),
    "4.1": (HERE / "pom-4.xml", "-Dkafka=4.1.1"),
    "4.4": (HERE / "pom-4.xml", "-Dkafka=4.4.0"),
}
NEWEST = list(POMS)[-1]
# Metrics agents that brokers can run in addition to Jolokia 2 ("new") or instead of it ("old"), and
# the plugin for tiered storage.
AGENT_POMS = {kind: HERE / f"pom-agents-{kind}.xml" for kind in ("new", "old", "tiered")}
JOLOKIA = "jolokia-*jvm-*.jar"
EXPORTER = "jmx_prometheus_javaagent-*.jar"
FETCH_TIMEOUT = 900  # s; enough for the first download on a slow connection


@dataclass(frozen=True)
class Jars:
    """A directory with the jars of Kafka, the Jolokia agent and, up to Kafka 3.9, ZooKeeper."""

    directory: Path

    @property
    def classpath(self) -> str:
        """The class path for Kafka and ZooKeeper, short enough to be read in ps."""
        return f"{self.directory}/*"

    @property
    def archive(self) -> Path:
        """The class data sharing archive, which `shared_classes` creates."""
        return self.directory / "kafka.jsa"

    @property
    def has_log4j2(self) -> bool:
        """Whether this version uses Log4j 2, as Kafka 4 does."""
        return any(self.directory.glob("log4j-core-2*.jar"))

    @property
    def agent(self) -> Path:
        """The Jolokia agent, to be given to the JVM with -javaagent."""
        return next(self.directory.glob(JOLOKIA))

    @property
    def exporter(self) -> Path | None:
        """The Prometheus exporter's agent jar, or None if the lab has no exporter."""
        return next(self.directory.glob(EXPORTER), None)

    def with_agents(self, kind: str, directory: Path) -> "Jars":
        """Link these jars and the agents of `AGENT_POMS[kind]` into a new directory.

        If the agents include Jolokia, the default Jolokia jar is left out. A JVM can load only one
        version, and the version on the class path takes precedence.
        """
        agents = list(_fetch(AGENT_POMS[kind]).glob("*.jar"))
        kafka_jars = list(self.directory.glob("*.jar"))
        if any(agent.match(JOLOKIA) for agent in agents):
            kafka_jars.remove(self.agent)
        directory.mkdir(parents=True)
        for jar in (*kafka_jars, *agents):
            (directory / jar.name).symlink_to(jar)
        return Jars(directory)


def cache_directory() -> Path:
    """Return the download cache: `$KRR_LAB_CACHE`, or by default a directory in ~/.cache."""
    configured_path = os.environ.get("KRR_LAB_CACHE")
    return (
        Path(configured_path)
        if configured_path
        else Path.home() / ".cache" / "kafka-rolling-restart-lab"
    )


def fetch_jars(version: str = "3.9") -> Jars:
    """Return the jars of a Kafka version, and download them if they are not cached.

    The download goes to a temporary directory that is renamed on completion. An aborted download is
    therefore never mistaken for a complete one, and concurrent downloads do not conflict.
    """
    return Jars(_fetch(*POMS[version]))


def fetch_tools() -> Jars:
    """Return the jars of the newest Kafka's command-line tools."""
    _, version_option = POMS[NEWEST]
    return Jars(_fetch(HERE / "pom-tools.xml", version_option))


def _fetch(pom: Path, *options: str) -> Path:
    """Return the directory with a pom's dependencies. ``options`` are passed to Maven."""
    key = hashlib.sha256(pom.read_bytes() + " ".join(options).encode()).hexdigest()[:16]
    directory = cache_directory() / key
    if not directory.is_dir():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="download-", dir=directory.parent) as scratch:
            _download([str(pom), *options], Path(scratch) / key)
            _move_into_cache(Path(scratch) / key, directory)
    return directory


def _download(pom: Sequence[str], directory: Path) -> None:
    command = [
        program("mvn"),
        "-q",
        "-B",
        "-f",
        *pom,
        "dependency:copy-dependencies",
        f"-DoutputDirectory={directory}",
    ]
    process = subprocess.run(
        command, capture_output=True, text=True, timeout=FETCH_TIMEOUT, check=False
    )
    if process.returncode or not directory.is_dir():
        raise RuntimeError(
            f"mvn could not fetch the lab's libraries:\n{(process.stdout + process.stderr)[-4000:]}"
        )


def _move_into_cache(download: Path, directory: Path) -> None:
    try:
        download.rename(directory)
    except OSError:
        if not directory.is_dir():  # if it exists, a concurrent download finished first
            raise
