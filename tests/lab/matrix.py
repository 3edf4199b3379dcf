"""The fault matrix: the expected outcome of a run for every fault at every step of the runbook.

`ZOOKEEPER_TABLE` is for a ZooKeeper cluster, and `KRAFT_TABLE` for a KRaft cluster with three
dedicated controllers. Each cell is `exit_code:restarted:down`, where an omitted list is empty:

- `exit_code` is negative if a signal killed the run.
- `restarted` lists the brokers that came back as new processes, in order.
- `down` lists the brokers that are down at the end. Controllers are not counted.

If the fault races with the run, `|` separates the acceptable outcomes. A letter marks a combination
that does not apply, and `NOT_APPLICABLE` gives the reason.

The plan has brokers 1 and 2. It has only broker 1 in the `last-wait` column and in cells that
expect `0:1`. Faults in the restart target broker 1, or broker 2 in the `between` column. The
"other" broker is broker 3. Neither broker 3 nor a controller is ever in the plan.
"""

from dataclasses import dataclass
from enum import Enum


class Step(Enum):
    """The runbook step at which the fault is injected. The value is the table's column heading."""

    PREFLIGHT = "preflight"  # the tool is checking its privileges on the host
    FIRST_WAIT = "first-wait"
    PRE_STOP = "pre-stop"  # a pre-stop task is running
    STOP = "stop"  # the stop command has been called, but has had no effect yet
    POST_STOP = "post-stop"  # a post-stop task is running, and the broker is down
    START = "start"  # the start command has been called, but has had no effect yet
    BETWEEN = "between"  # the first broker is back, and the run is waiting to stop the second
    LAST_WAIT = "last-wait"


# These rows apply to both ZooKeeper and KRaft clusters.
COMMON = """
                  preflight first-wait pre-stop  stop   post-stop start  between last-wait
sigint            130       130        130       130:1  130:1     130:1  130:1   130:1
second-signal     130       130        130       5:1    5::1      5:1    130:1   130:1
sigkill           -9        -9         -9        -9:1   -9::1     -9:1   -9:1    -9:1

start-fails       5::1      5::1       5::1      5::1   5::1      5::1   5:1:2   a
start-hangs       0:1       0:1        0:1       0:1    0:1       0:1    0:1,2   a
stop-hangs        5:1       5:1        5:1       5:1    b         b      5:1,2   b
stop-fails        4         4          4         4      b         b      4:1     b
jvm-exits         0:1       0:1        0:1       0:1    0:1       0:1    5:1:1   5:1:1

other-killed      3::3      3::3       4::3      4:1:3  4:1:3     4:1:3  4:1:3   4:1:3
other-frozen      3::3      3::3       4::3      4:1:3  4:1:3     4:1:3  4:1:3   4:1:3
"""

# While ZooKeeper is down, a broker's shutdown can take as long as the run's time limit.
ZOOKEEPER_TABLE = f"""{COMMON}
sigterm           143       143        143       143:1  143:1     143:1  143:1   143:1
sighup            129       129        129       129:1  129:1     129:1  129:1   129:1

metrics-hang      3         3          4         4:1    4:1       4:1    4:1     4:1
metrics-stale     3         3          4         4:1    4:1       4:1    4:1     4:1
metrics-garbage   3         3          4         4:1    4:1       4:1    4:1     4:1

zookeeper-10s     0:1|3     0:1        0:1       0:1    0:1       0:1    0:1,2   0:1
zookeeper-gone    3         3          4         5|5::1 5::1      5::1   4:1     4:1

ssh-refused       3         3          4         5:1    5::1      0:1    4:1     0:1
ssh-hangs         3         3          4         5::1   5::1      0:1    4:1     0:1
ssh-cut           0:1       c          c         0:1    c         0:1    c       c

stdout-closed     0:1       0:1        0:1       0:1    0:1       0:1    0:1,2   0:1
disk-full         0:1       0:1        0:1       0:1    0:1       0:1    0:1,2   0:1
"""

# Without metrics, only the host can confirm a new process. If SSH is lost during the start, the
# broker therefore comes up, but the run cannot confirm it. Unless the controllers are contacted
# directly, detecting a dead voter takes 3 s. A broker may be stopped in that window, which is safe
# because the other two voters form a majority.
KRAFT_TABLE = f"""{COMMON}
other-fenced      0:1|3     0:1        0:1       0:1    0:1       0:1    0:1,2   0:1

quorum-10s        0:1|3     0:1        0:1       0:1    0:1       0:1    0:1,2   0:1
quorum-gone       3         3          4         5::1|5 5::1     5::1   4:1     4:1
controller-killed 3|4:1     3          4|4:1     4:1    4:1       4:1    4:1     4:1
leader-killed     3         3          4         4:1    4:1       4:1    4:1     4:1

ssh-refused       3         3          4         5:1    5::1      5:1    4:1     0:1
ssh-hangs         3         3          4         5::1   5::1      5:1    4:1     0:1
ssh-cut           0:1       c          c         0:1    c         0:1    c       c
"""

NOT_APPLICABLE = {
    "a": "the last start command has already exited",
    "b": "the stop command of the current broker has already exited",
    "c": "no command runs over SSH at this step, so there is nothing to cut",
}

# The most informative cells, which run in a terminal with the live view, as do the cells with the
# same names in the other table.
KEY_CELLS = """
sigint-pre-stop sighup-post-stop second-signal-post-stop sigkill-stop
stop-fails-stop other-killed-stop metrics-stale-between
zookeeper-10s-start ssh-refused-first-wait ssh-cut-stop stdout-closed-stop disk-full-stop
jvm-exits-start
"""

KRAFT_KEY_CELLS = """
sigint-stop other-killed-pre-stop quorum-10s-post-stop
"""


@dataclass(frozen=True)
class Outcome:
    """The outcome of a run: the exit code, the restarted brokers in order, and the brokers that are
    down afterwards."""

    exit_code: int
    restarted: tuple[int, ...] = ()
    down: tuple[int, ...] = ()


@dataclass(frozen=True)
class Cell:
    step: Step
    fault: str
    outcomes: tuple[Outcome, ...]

    @property
    def name(self) -> str:
        return f"{self.fault}-{self.step.value}"

    @property
    def is_live(self) -> bool:
        """Whether the run has a terminal, and shows the live view."""
        return self.name in f"{KEY_CELLS}{KRAFT_KEY_CELLS}".split()

    @property
    def plan(self) -> tuple[int, ...]:
        """The brokers to restart. Broker 2 is included only if the step needs it, or to verify that
        an aborted run leaves it alone."""
        successful_plans = [
            outcome.restarted for outcome in self.outcomes if outcome.exit_code == 0
        ]
        if successful_plans:
            return successful_plans[0]
        return (1,) if self.step is Step.LAST_WAIT else (1, 2)

    @property
    def current_broker(self) -> int:
        return 2 if self.step is Step.BETWEEN else 1


def cells(table: str = ZOOKEEPER_TABLE) -> list[Cell]:
    applicable_cells = [
        Cell(step, fault, _outcomes(entry))
        for step, fault, entry in table_entries(table)
        if entry not in NOT_APPLICABLE
    ]
    return sorted(applicable_cells, key=lambda cell: list(Step).index(cell.step))


def inapplicable_cells(table: str = ZOOKEEPER_TABLE) -> list[tuple[Step, str, str]]:
    return [
        (step, fault, NOT_APPLICABLE[entry])
        for step, fault, entry in table_entries(table)
        if entry in NOT_APPLICABLE
    ]


def table_entries(table: str = ZOOKEEPER_TABLE) -> list[tuple[Step, str, str]]:
    header, *rows = [line.split() for line in table.splitlines() if line.strip()]
    steps = [Step(name) for name in header]
    return [
        (step, row[0], entry) for row in rows for step, entry in zip(steps, row[1:], strict=True)
    ]


def _outcomes(entry: str) -> tuple[Outcome, ...]:
    return tuple(_outcome(text) for text in entry.split("|"))


def _outcome(text: str) -> Outcome:
    exit_code, restarted, down = (text.split(":") + ["", ""])[:3]
    return Outcome(int(exit_code), _ids(restarted), _ids(down))


def _ids(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in text.split(",") if part)
