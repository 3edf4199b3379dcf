"""Run a function for each broker of a batch in parallel, and combine their errors into one."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, RollingRestartError
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.roll.roll import Roll

V = TypeVar("V")


def for_each_broker(roll: Roll, works: Mapping[Broker, Callable[[], V]]) -> dict[Broker, V]:
    """Do the work of each broker on its own thread, and return the results. A single broker uses
    the calling thread.

    With several brokers, each error is reported immediately, because the others may take long. When
    all have finished, the errors are raised as one. Raises `EndedEarly` if the system has no more
    threads; no work has begun in that case.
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
    """Raise the errors of a batch as one error, if there are any.

    ``stopped`` holds the brokers that are not back.
    """
    expected: dict[Broker, RollingRestartError] = {}
    for broker, error in errors.items():
        if not isinstance(error, RollingRestartError):
            raise error  # an internal error takes precedence
        expected[broker] = error
    if not expected:
        return
    worst = max(expected.values(), key=_severity)
    if len(expected) == 1:
        raise worst

    down = []
    up = []
    about_other_nodes = []
    for broker, error in expected.items():
        if not isinstance(error, BrokerDown):
            up.append(broker)
        elif broker in stopped:
            down.append(broker)
        else:  # this broker is running, so its error is about another node on its host
            about_other_nodes.append(error)
    sentences = [str(error) for error in about_other_nodes]
    if down or up:
        sentences.append(_summarize_failures(down, up))
    node_ids = [node.id for node in (*down, *up)]
    raise type(worst)(
        ". ".join(sentences), code=worst.code, node_ids=node_ids, parts=about_other_nodes
    ) from worst


def _severity(error: RollingRestartError) -> int:
    if isinstance(error, BrokerDown):
        return 2
    if error.code == "stop-not-sent":  # the stop is retried, unless something worse has happened
        return 0
    return 1


def _summarize_failures(down: Sequence[Broker], up: Sequence[Broker]) -> str:
    """Name the brokers that may be ``down``, and those that had an error but are ``up``."""
    if not down:
        return (
            f"Something went wrong with {names(up)}. See the messages above, then fix this before "
            "you continue"
        )
    state = f"{names(down)} may be DOWN"
    if up:
        state += f"; something went wrong with {names(up)}"
    return f"{state}. See the messages above, then run the commands below"


def no_more_threads(batch: Sequence[Broker], error: RuntimeError) -> EndedEarly:
    text = f"{not_stopped(batch)}: cannot start a thread (process limit): {error}"
    return EndedEarly(text, code="no-more-threads")


def not_stopped(batch: Sequence[Broker]) -> str:
    """Return the beginning of a sentence about brokers that still run."""
    return f"{names(batch)} {'was' if len(batch) == 1 else 'were'} not stopped"
