"""Doing the same for each broker of a batch at the same time, with one error in the end."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, RollingRestartError
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.roll.roll import Roll

V = TypeVar("V")


def for_each_broker(roll: Roll, works: Mapping[Broker, Callable[[], V]]) -> dict[Broker, V]:
    """Do the work of each broker on a thread of its own, or here if there is only one broker.
    Return the results.

    If several are at work, an error is reported at once, because the others take their time, and
    raised at the end, as one error. Raises `EndedEarly` if the system has no more threads: then no
    work has begun.
    """
    if len(works) == 1:
        return {broker: work() for broker, work in works.items()}

    def work_and_report(broker: Broker) -> V:
        try:
            return works[broker]()
        except RollingRestartError as error:
            text = str(error).removeprefix(f"{broker} ")
            roll.report.warn(text, roll.label(broker), code=error.code)
            raise

    try:
        endings = roll.clock.concurrently({node: partial(work_and_report, node) for node in works})
    except RuntimeError as error:
        for broker in works:
            roll.update_record(broker, state=State.PENDING, stopped_at=None, step=None)
        raise no_more_threads(tuple(works), error) from error
    results: dict[Broker, V] = {}
    errors: dict[Broker, Exception] = {}
    for broker, ending in endings.items():
        try:
            results[broker] = ending()
        except Exception as error:
            errors[broker] = error
    raise_all(errors, roll.restarting)
    return results


def raise_all(errors: Mapping[Broker, Exception], stopped: Collection[Broker]) -> None:
    """Raise what went wrong with the brokers of a batch, if anything, as one error. ``stopped`` are
    those that are not back."""
    known = {
        node: error for node, error in errors.items() if isinstance(error, RollingRestartError)
    }
    if len(known) < len(errors):
        raise next(error for node, error in errors.items() if node not in known)  # a bug
    if not known:
        return
    down = [node for node, error in known.items() if isinstance(error, BrokerDown)]
    up = [node for node in known if node not in down]
    # a stop command that was not sent is tried again if nothing worse happened
    first = known[(down or sorted(up, key=lambda node: known[node].code == "stop-not-sent"))[0]]
    if len(known) == 1:
        raise first
    # the errors of brokers that run are about other nodes on their hosts
    parts = [known[node] for node in down if node not in stopped]
    sentences = [str(part) for part in parts]
    down = [node for node in down if node in stopped]
    text = f"{names(down)} may be DOWN" if down else ""
    if up:
        text += f"{'; s' if down else 'S'}omething went wrong with {names(up)}"
    todo = "run the commands below" if down else "fix this before you continue"
    if text:
        sentences.append(f"{text}. See the messages above, then {todo}")
    ids = [node.id for node in (*down, *up)]
    raise type(first)(". ".join(sentences), code=first.code, node_ids=ids, parts=parts) from first


def no_more_threads(batch: Sequence[Broker], error: RuntimeError) -> EndedEarly:
    text = f"{not_stopped(batch)}: cannot start a thread (process limit): {error}"
    return EndedEarly(text, code="no-more-threads")


def not_stopped(batch: Sequence[Broker]) -> str:
    """Return the beginning of a sentence about brokers that still run."""
    return f"{names(batch)} {'was' if len(batch) == 1 else 'were'} not stopped"
