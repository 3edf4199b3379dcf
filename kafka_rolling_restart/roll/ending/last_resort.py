"""Start the brokers that a run has stopped, after an internal error has aborted it."""

from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.roll.roll import Roll

LAST_RESORT_S = 15.0  # between two start commands after an internal error
LAST_RESORT_STARTS = 3


def start_stopped(roll: Roll) -> str:
    """Start the brokers that this run has stopped: an internal error must not keep them down.
    Return the result and what to do, for the last message."""
    if not roll.restarting:
        return "no broker was stopped at the time"
    works = {broker: partial(start_blindly, roll, broker) for broker in roll.restarting}
    try:
        if len(works) > 1:
            return "; ".join(result() for result in roll.clock.concurrently(works).values())
    except RuntimeError:  # no more threads: then one after the other
        pass
    return "; ".join(work() for work in works.values())


def start_blindly(roll: Roll, broker: Broker) -> str:
    """Send the start command until the broker is back, or until it was sent after the old process
    had exited: before that, a start does nothing. Return the result.

    Nothing is sent if no stop was sent, nor while the last start command runs.
    """
    restart, host = roll.restarts.get(broker.id), roll.hosts[broker.id]
    if restart is None or not restart.commands.has_begun:
        return f"{broker} was not sent a stop command"
    until = roll.clock.now() + roll.rule.limit
    count = 0
    result = "nothing was sent"
    while not restart.is_back_by_now() and not restart.is_cancelled:
        was_gone = restart.observer.process.observe_old().is_absent
        is_over = roll.clock.now() >= until
        result, has_worked = _send_start(host, roll.clock, until)
        count += 1
        text = f"internal error: start attempt {count}: {result}"
        roll.report.warn(text, roll.label(broker), code="defect")
        is_enough = (was_gone and has_worked) or (is_over and count >= LAST_RESORT_STARTS)
        if is_enough or roll.signals.signal_came_too_late:
            break
    return (
        f"{broker} may be DOWN. This run sent its start command {counted(count, 'time')}; the "
        f"last attempt: {result}. Check whether it is running on the host. If not, run the "
        "command below"
    )


def _send_start(host: Host, clock: Clock, until: float) -> tuple[str, bool]:
    """Send the start command, and wait `LAST_RESORT_S`; if it still runs, wait for its end until
    ``until`` (monotonic s). Return the result, and whether the command has succeeded."""
    try:
        command = host.start(max(until - clock.now(), LAST_RESORT_S))
        clock.sleep(LAST_RESORT_S)
        while not command.ended and clock.now() < until:
            clock.sleep(1.0)
        if not command.ended:
            return "the start command has not finished", False
        result = command.result()
        return str(result), result.status == 0
    except Exception as error:  # it is reported in the last message
        clock.sleep(LAST_RESORT_S)  # also pause after an immediate failure
        return str(error), False
