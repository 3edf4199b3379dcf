"""Which code is mutated, which tests are run against it, and which survivors are accepted."""

from collections.abc import Iterable
from pathlib import Path

from tests.tools.mutants.changes import Mutation, mutations_of

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "kafka_rolling_restart"
# Mutants that no operator could notice: their names, in groups below a comment with the reason.
HARMLESS_FILE = Path(__file__).with_name("harmless.txt")

# Here, a mistake stops the wrong broker, so every mutant is tried.
CRITICAL_PATHS = (
    "rules/health.py",
    "rules/gate.py",
    "rules/availability.py",
    "rules/quorum.py",
    "rules/batches.py",
    "rules/liveness.py",
    "rules/offsets.py",
    "rules/hazards.py",
    "rules/listeners.py",
    "rules/out_of_sync.py",
    "rules/raised_min_isr.py",
    "rules/replication.py",
    "rules/certificates.py",
    "model/offline_replicas.py",
    "model/severity.py",
    "roll/gate",
    "roll/verify/certificates.py",
    "cluster/watch.py",
    "cluster/grace.py",
    "cluster/out_of_sync.py",
    "cluster/streak.py",
    "cluster/gate_checks.py",
    "cluster/before_stop.py",
    "cluster/health/overview.py",
    "restart/stop.py",
    "restart/start.py",
    "restart/observe/evidence.py",
)
SAMPLED_PATHS = ("cluster", "roll", "rules", "restart", "registry", "hosts")

PROPERTIES = (
    "regressions",
    "batches",
    "batch_races",
    "gate_races",
    "parallel_restarts",
    "option_combinations",
    "canary_and_pauses",
    "catch_up",
    "lost_brokers",
)
PROPERTY_TESTS = tuple(f"tests/properties/test_{name}.py" for name in PROPERTIES)
CRITICAL_TESTS = (
    *(f"tests/unit/{name}" for name in ("rules", "roll", "restart", "cluster")),
    "tests/unit/cli/test_health_command.py",
    "tests/unit/registry/test_empty_metadata.py",
    "tests/unit/registry/test_kraft.py",
    "tests/unit/test_main.py",
    "tests/unit/test_readme_claims.py",
    *PROPERTY_TESTS,
)
SAMPLE_TESTS = (
    "tests/unit",
    *PROPERTY_TESTS,
    "tests/properties/test_busy.py",
    "tests/properties/test_clients.py",
    "tests/tools/mutants/schedules.py",
    "tests/lab/test_access.py",  # a real ZooKeeper
    "tests/lab/test_ssh.py",  # a real sshd
    "tests/lab/test_tunnel.py",
)


def mutations_below(names: Iterable[str]) -> list[Mutation]:
    """Return all mutations of these files and directories of the package."""
    paths = [PACKAGE / name for name in names]
    files = [file for path in paths for file in sorted(path.rglob("*.py")) or [path]]
    return [mutation for file in files for mutation in mutations_of(file, PACKAGE)]


def harmless_names() -> set[str]:
    lines = HARMLESS_FILE.read_text(encoding="utf-8").splitlines()
    return {line for line in lines if line and not line.startswith("#")}
