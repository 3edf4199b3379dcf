"""The wait for a streak of healthy checks, and when it gives up."""

from collections.abc import Callable
from dataclasses import dataclass

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.verdict import Health, Verdict
from kafka_rolling_restart.settings.run import HealthRule, Window

MIN_REST_S = 0.25  # between two checks of a cluster that is not healthy
MIN_PAUSE_S = 0.001  # a shorter one may not advance the clock, and the wait would never end
BLIP = 2  # a rise by so many partitions is not a new backlog
BACKLOGS = 5  # in one wait; a cluster that keeps falling behind must end the run at last


class NeverHealthy(Exception):
    """The cluster was not healthy for longer than the limit. The message has the last reasons.
    ``was_cut_short``: replicas made progress, but the limit could no longer be extended."""

    def __init__(self, reasons: str, was_cut_short: bool = False) -> None:
        super().__init__(reasons)
        self.was_cut_short = was_cut_short


@dataclass
class Patience:
    """How long (s) the cluster may be unhealthy in one wait. This time starts over whenever
    replicas make progress: their lag shrinks, or fewer partitions are under-replicated than ever
    since the present backlog built up. It no longer does once ``may_extend`` is false."""

    each: float  # --unhealthy-time-limit
    limit: float  # the total unhealthy time at which the wait gives up
    most_behind: int = 0  # the most under-replicated partitions in this wait
    fewest_behind: int = 0  # the fewest since the present backlog built up
    backlogs: int = 0  # how many backlogs have shrunk
    has_shrunk: bool = False  # whether the present backlog has shrunk
    may_extend: bool = True
    was_cut_short: bool = False  # there was progress that did not extend the limit

    def extend_on_progress(self, verdict: Verdict, unhealthy: float) -> None:
        """Extend the limit if this check shows progress. ``unhealthy`` is the total time (s) for
        which the cluster has been unhealthy in this wait."""
        if verdict.is_catching_up:
            self._extend(unhealthy)
        if verdict.snapshot is None or verdict.snapshot.under_replicated is None:
            return
        behind = verdict.snapshot.under_replicated
        if self._is_new_backlog(behind):  # from now on, progress is measured against this number
            self.most_behind = max(behind, self.most_behind)
            self.fewest_behind = behind
            self.has_shrunk = False
        elif behind < self.fewest_behind:
            if not self.has_shrunk:  # each backlog is counted once
                self.backlogs += 1
            self.fewest_behind = behind
            self.has_shrunk = True
            self._extend(unhealthy)

    def _is_new_backlog(self, behind: int) -> bool:
        """A new maximum of under-replicated partitions always begins a backlog. A smaller rise
        does so only if it is more than a blip, and only `BACKLOGS` times."""
        if behind > self.most_behind:
            return True
        return behind > self.fewest_behind + BLIP and self.backlogs < BACKLOGS

    def _extend(self, unhealthy: float) -> None:
        if self.may_extend:
            self.limit = unhealthy + self.each
        else:
            self.was_cut_short = True


def wait_until_healthy(
    check: Callable[[], Verdict],
    rule: HealthRule,
    clock: Clock,
    report: Callable[[Verdict, int], None],
    rest: Callable[[float], Verdict | None] | None = None,
    before_streak: Callable[[], bool] = lambda: False,
    window: Window | None = None,
) -> float:
    """Check until the cluster was healthy ``rule.count`` times in a row. Return when the last check
    began (s).

    Healthy checks are at least ``rule.interval`` s apart. After an unhealthy one, the next check
    comes sooner, so that the streak begins soon after the cluster is healthy. An unknown verdict
    neither counts nor ends the streak; `judge` limits how old a reading may be.

    ``report`` receives each verdict and the length of the streak. ``rest`` sleeps (s) between two
    checks; if it saw a problem meanwhile, it returns a verdict, which ends the streak. Raises
    `NeverHealthy` if the cluster was unhealthy for ``rule.limit`` s in total, see `Patience`.
    Progress does not extend that limit after the end of the maintenance ``window``.

    ``before_streak`` is called whenever the cluster has become healthy. If it returns that it has
    changed the cluster, the streak begins with the next check.
    """
    healthy = 0  # checks in a row
    unhealthy = 0.0  # seconds in total
    since = clock.now()  # when the last verdict was counted
    pause = 0.0
    patience = Patience(rule.limit, rule.limit)
    is_in_streak = False
    rest = rest or clock.sleep

    def count(verdict: Verdict) -> None:
        nonlocal healthy, unhealthy, since, is_in_streak
        now = clock.now()
        if verdict.health is Health.HEALTHY:
            healthy += 1
        elif verdict.health is Health.UNHEALTHY:
            healthy = 0
            is_in_streak = False
            unhealthy += min(now - since, max(pause, 0.0) + rule.longest_check)
        since = now
        report(verdict, healthy)
        patience.may_extend = window is None or not window.is_over
        patience.extend_on_progress(verdict, unhealthy)
        if unhealthy >= patience.limit:
            raise NeverHealthy(verdict.why, patience.was_cut_short)

    while True:
        began = clock.now()
        verdict = check()
        count(verdict)
        was_in_streak = is_in_streak
        is_in_streak = healthy > 0
        if is_in_streak and not was_in_streak and before_streak():
            healthy = 0
            since = clock.now()
            continue
        if healthy >= rule.count:
            return began
        pause = began + rule.interval - since
        if verdict.health is Health.UNHEALTHY:
            # a check costs a broker up to 3.5 s of processor time (11,500 MBeans): rest for as long
            # as it took, and longer if the cluster has been unhealthy for a long time
            rest_s = max(MIN_REST_S, since - began, 0.1 * unhealthy)
            pause = min(pause, max(patience.limit - unhealthy, MIN_PAUSE_S), rest_s)
            clock.sleep(pause)
        elif (verdict_meanwhile := rest(pause)) is not None:
            count(verdict_meanwhile)
