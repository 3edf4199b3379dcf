"""Fault schedules and their parts that several property tests start from."""

from tests.simulation.schedule import KRAFT, Deed, Nature, Schedule

SOUND = Nature()
NEVER_STARTS = Nature(starts=(Deed(works=False, status=1),) * 40)
FOUR = Schedule(natures=(SOUND,) * 4, together=2)
# The first three are voters, and 1 leads the quorum, so its batch is the last with a voter.
COMBINED = Schedule(natures=(SOUND,) * 6, registry=KRAFT, combined=True, together=2, copies=3)
