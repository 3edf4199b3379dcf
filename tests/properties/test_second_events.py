"""An incident outlasts an unrelated fault or intervention, and keeps its fix before any start."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, partial
from random import Random

import pytest

from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.model.progress import Progress
from tests.simulation.schedule import Fault, FaultKind, Operator, Schedule, Signal
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.worlds import incidents
from tests.support.worlds.crashes import crashing
from tests.support.worlds.file_world import FILE_WITHOUT_RETENTION, world_with_replaced_file
from tests.support.worlds.random_schedules import EXAMPLES, SEED
from tests.support.worlds.schedules import HEALTHY_BROKER

LONG = 10_000.0  # s; the fault outlasts the run


@dataclass(frozen=True)
class Cause:
    """A world whose next run has an incident. Nothing repairs its cause."""

    make_world: Callable[[], World]
    broker_id: int
    fix: str = ""  # words from the step that ends it


def crashing_world():
    brokers = (replace(crashing(8.0), crashes_after_s=(8.0,)), HEALTHY_BROKER, HEALTHY_BROKER)
    return World(Schedule(brokers=brokers, check_count=4, operator=Operator(pause_s=60)))


CAUSES = {
    Kind.LOCKOUT: Cause(incidents.lockout_world, 1, "correct it on every host"),
    Kind.ISOLATED: Cause(incidents.isolation_world, 3, "Undo any change"),
    Kind.NO_METADATA: Cause(incidents.resigned_controller_world, 1, "elect another controller"),
    Kind.DOWN: Cause(incidents.left_down_world, 1),
    Kind.CRASH: Cause(crashing_world, 1, "Correct it on every host"),
    Kind.DATA_LOSS: Cause(partial(world_with_replaced_file, FILE_WITHOUT_RETENTION), 1, "Restore"),
    Kind.OFFLINE: Cause(incidents.offline_world, 1),
}


def inject(kind, world, server):
    world._trigger_fault(Fault(kind, node_index=server.id - 1, duration_s=LONG))


def cut_off_the_tool(world, server):
    inject(FaultKind.REGISTRY_UNREACHABLE, world, server)
    for other in world.servers:
        inject(FaultKind.SSH_REFUSED, world, other)


def kill_another_broker(world, server):
    inject(FaultKind.CRASHES, world, world.servers[server.id % 3])


EVENTS = {
    "stop": lambda _world, server: server.terminate(),
    "restart": partial(inject, FaultKind.RESTARTED_EXTERNALLY),
    "crash": partial(inject, FaultKind.CRASHES),
    "freeze": partial(inject, FaultKind.FREEZES),
    "another broker dies": kill_another_broker,
    "new topic": lambda world, server: incidents.create_topic(world, server.id),
    "no network": cut_off_the_tool,
    "unreadable metadata": partial(inject, FaultKind.METADATA_UNREADABLE),
}
# A restart is the repair of a broker that is down.
CASES = [
    (kind, event) for kind in CAUSES for event in EVENTS if (kind, event) != (Kind.DOWN, "restart")
]
MAIN_CASES = [(Kind.LOCKOUT, "stop"), (Kind.ISOLATED, "new topic"), (Kind.NO_METADATA, "restart")]


def is_listed(kind, listed):
    broker_id = CAUSES[kind].broker_id
    return any(item.kind is kind and broker_id in item.broker_ids for item in listed)


def record_progress(world):
    """Return a list to which each progress of the world's runs is added."""
    history = []
    put = world.report_file.put

    def record(item):
        if isinstance(item, Progress):
            history.append(item)
        put(item)

    world.report_file.put = record
    return history


@cache
def opens_at(kind):
    """Return when the incident opens without a second event. Some open by ending the run."""
    world = CAUSES[kind].make_world()
    history = record_progress(world)
    world.run()
    assert is_listed(kind, world.outcome.incidents)
    times = [progress.now for progress in history if is_listed(kind, progress.incidents)]
    return times[0] if times else world.final_check_at or history[-1].now


@pytest.mark.parametrize(
    ("kind", "event"),
    effort(MAIN_CASES, full=CASES),
    ids=lambda value: getattr(value, "name", value),
)
def test_incident_and_its_fix_outlast_a_second_event(kind, event):
    random = Random(f"{SEED} {kind.name} {event}")
    for _ in range(1 + EXAMPLES // 20):
        delay_s = random.uniform(0.01, 30)
        interrupt_after_s = random.choice([None, random.uniform(0, 40)])
        print(f"assert_incident_lasts({kind!r}, {event!r}, {delay_s}, {interrupt_after_s})")
        assert_incident_lasts(kind, event, delay_s, interrupt_after_s)


def assert_incident_lasts(kind, event, delay_s, interrupt_after_s):
    cause = CAUSES[kind]
    world = cause.make_world()
    history = record_progress(world)
    event_in_s = opens_at(kind) + delay_s - world.clock.now()
    server = world.servers[cause.broker_id - 1]
    world.clock.call_later(event_in_s, partial(EVENTS[event], world, server))
    if interrupt_after_s is not None:
        world.clock.call_later(event_in_s + interrupt_after_s, partial(world._signal, Signal()))

    world.run()

    print(world.ending.text)
    assert "Traceback" not in world.output
    listed = [is_listed(kind, progress.incidents) for progress in history]
    assert listed == sorted(listed), "the incident was closed during the run"
    assert is_listed(kind, world.outcome.incidents)
    lines = [*world.ending.steps, *world.ending.commands]
    starts = [number for number, line in enumerate(lines) if line.endswith(" start'")]
    if cause.fix:
        before_any_start = lines[: min(starts, default=len(lines))]
        assert cause.fix in "\n".join(before_any_start)
