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
    "3.9": (HERE / "pom.xml",),
    "4.1": (HERE / "pom-4.xml", "-Dkafka=4.1.1"),
    "4.4": (HERE / "pom-4.xml", "-Dkafka=4.4.0"),
}
NEWEST = list(POMS)[-1]
# Metrics agents that brokers can run in addition to Jolokia 2 ("new") or instead of it ("old").
AGENT_POMS = {kind: HERE / f"pom-agents-{kind}.xml" for kind in ("new", "old")}
JOLOKIA, EXPORTER = "jolokia-*jvm-*.jar", "jmx_prometheus_javaagent-*.jar"
FETCH_TIMEOUT = 900  # s; enough for the first download on a slow connection


@dataclass(frozen=True)
class Jars:
    """A directory with the jars of Kafka, the Jolokia agent and, up to Kafka 3.9, ZooKeeper."""

    folder: Path

    @property
    def classpath(self) -> str:
        """The class path for Kafka and ZooKeeper, short enough to be read in ps."""
        return f"{self.folder}/*"

    @property
    def archive(self) -> Path:
        """The class data sharing archive, which `shared_classes` creates."""
        return self.folder / "kafka.jsa"

    @property
    def has_log4j2(self) -> bool:
        """Whether this version uses Log4j 2, as Kafka 4 does."""
        return any(self.folder.glob("log4j-core-2*.jar"))

    @property
    def agent(self) -> Path:
        """The Jolokia agent, to be given to the JVM with -javaagent."""
        return next(self.folder.glob(JOLOKIA))

    @property
    def exporter(self) -> Path | None:
        """The Prometheus exporter's agent jar, or None if the lab has no exporter."""
        return next(self.folder.glob(EXPORTER), None)

    def with_agents(self, kind: str, folder: Path) -> "Jars":
        """Link these jars and the agents of `AGENT_POMS[kind]` into a new directory.

        If the agents include Jolokia, the default Jolokia jar is left out. A JVM can load only one
        version, and the version on the class path takes precedence.
        """
        agents = list(_fetch(AGENT_POMS[kind]).glob("*.jar"))
        others = list(self.folder.glob("*.jar"))
        if any(one.match(JOLOKIA) for one in agents):
            others.remove(self.agent)
        folder.mkdir(parents=True)
        for jar in (*others, *agents):
            (folder / jar.name).symlink_to(jar)
        return Jars(folder)


def cache_folder() -> Path:
    """Return the download cache: `$KRR_LAB_CACHE`, or by default a directory in ~/.cache."""
    given = os.environ.get("KRR_LAB_CACHE")
    return Path(given) if given else Path.home() / ".cache" / "kafka-rolling-restart-lab"


def fetch_jars(version: str = "3.9") -> Jars:
    """Return the jars of a Kafka version, and download them if they are not cached.

    The download goes to a temporary directory that is renamed on completion. An aborted download is
    therefore never mistaken for a complete one, and concurrent downloads do not conflict.
    """
    return Jars(_fetch(*POMS[version]))


def _fetch(pom: Path, *options: str) -> Path:
    """Return the directory with a pom's dependencies. ``options`` are passed to Maven."""
    key = hashlib.sha256(pom.read_bytes() + " ".join(options).encode()).hexdigest()[:16]
    folder = cache_folder() / key
    if not folder.is_dir():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="download-", dir=folder.parent) as scratch:
            _download([str(pom), *options], Path(scratch) / key)
            _settle(Path(scratch) / key, folder)
    return folder


def _download(pom: Sequence[str], folder: Path) -> None:
    command = [
        program("mvn"),
        "-q",
        "-B",
        "-f",
        *pom,
        "dependency:copy-dependencies",
        f"-DoutputDirectory={folder}",
    ]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=FETCH_TIMEOUT, check=False
    )
    if done.returncode or not folder.is_dir():
        raise RuntimeError(
            f"mvn could not fetch the lab's libraries:\n{(done.stdout + done.stderr)[-4000:]}"
        )


def _settle(complete: Path, folder: Path) -> None:
    try:
        complete.rename(folder)
    except OSError:
        if not folder.is_dir():  # if it exists, a concurrent download finished first
            raise
