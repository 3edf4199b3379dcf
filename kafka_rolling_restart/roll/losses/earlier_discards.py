"""Refuse an unattended run while a broker deletes records that other brokers still keep.

Such a broker has discarded its dynamic retention at a restart outside any run, so there is no
record. A roll would make it a leader, and its followers would then delete those records too. That
also happens if its next start applies the setting again.
"""

from dataclasses import replace

from kafka_rolling_restart.errors import Refused
from kafka_rolling_restart.incident import Incident, Kind, as_sentences, with_steps
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import DataLoss, RunningSettings
from kafka_rolling_restart.model.severity import SKIP_CHECK
from kafka_rolling_restart.roll.losses.leave_stopped import with_paths_on_host
from kafka_rolling_restart.roll.losses.loss_messages import (
    LOSES_DATA,
    SPREADS,
    recovery_steps,
    stop_step,
)
from kafka_rolling_restart.roll.losses.lost_lines import find_loss_of_running
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import (
    read_running_settings,
    settings_of_all_brokers,
)
from kafka_rolling_restart.roll.trouble.recorded_fixes import with_recorded_fixes
from kafka_rolling_restart.rules.discards import find_actual_discard


def require_no_spreading_discard(roll: Roll) -> None:
    """Raise `Refused` for such a broker, planned or not, or warn if the plan has a prompt. The
    steps stop the broker, so they are for one at a time."""
    losses = _find_losses(roll)
    if not losses:
        return
    node, *others = losses
    loss = with_paths_on_host(roll, node, losses[node])
    stop, start = roll.commands_by_hand(node.id)
    steps = recovery_steps([stop_step(node, stop)], {node: loss}, lambda _: start, election="")
    summary = f"{node} is LOSING DATA that other brokers still have"
    text = as_sentences(
        f"{summary}: {loss.reason}",
        SPREADS,
        f"Once it is back in the ISR, run this again for the steps for {others[0]}"
        if others
        else "",
    )
    if not roll.settings.no_confirm:
        text += ". To keep those records, decline this plan, and follow these steps"
        roll.report.warn(with_steps(text, steps), code=LOSES_DATA, is_urgent=True)
        return
    text += (
        ". No broker was touched. To accept the loss, run without --no-confirm and confirm the "
        f"plan, or {SKIP_CHECK}"
    )
    incident = Incident(Kind.DATA_LOSS, LOSES_DATA, summary, (node.id,), steps)
    raise Refused(text, code=LOSES_DATA, incidents=with_recorded_fixes([incident], roll.marker))


def _find_losses(roll: Roll) -> dict[Broker, DataLoss]:
    known = {
        roll.brokers[node_id]: running
        for node_id, running in settings_of_all_brokers(roll).items()
        if isinstance(running, RunningSettings) and node_id in roll.hosts
    }
    applied = {name for running in known.values() for name in running.overridden_by}
    losses = {}
    for node in [node for node in known if applied.intersection(known[node].discarded)]:
        # Ask again, because a setting also looks discarded while somebody changes it.
        running = read_running_settings(roll, node)
        if not isinstance(running, RunningSettings):
            running = known[node]
        discard = find_actual_discard(running)
        kept_by_others = {name: item for name, item in discard.settings.items() if name in applied}
        if loss := find_loss_of_running(roll, running, replace(discard, settings=kept_by_others)):
            losses[node] = loss
    return losses
