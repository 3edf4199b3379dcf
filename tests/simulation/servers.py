"""The true state of the brokers: their JVMs and their registrations."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.simulation.schedule import BrokerBehaviour
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

SESSION_S = 18.0  # Kafka's zookeeper.session.timeout.ms


@dataclass(eq=False, slots=True)
class SimulatedJvm:
    """One JVM of a broker. ``state`` is None while it has no KafkaServer yet."""

    pid: int
    started_at: float
    start_ms: int  # the start time according to the host's clock
    alive: bool = True
    is_responding: bool = False
    state: int | None = None
    stop_requested_at: float | None = None  # when it was told to stop, by the tool or anyone else
    frozen_until: float = 0.0
    registered_at: float | None = None  # when it first registered
    killed_by_tool: bool = False  # one of the tool's commands killed it as its last step
    exited_at: float | None = None
    wrote_clean_shutdown_file: bool = (
        False  # it left the clean shutdown marker in its log directories
    )
    boot: int = 0  # the boot of the host during which it started

    @property
    def is_stop_requested(self) -> bool:
        return self.stop_requested_at is not None


class Server(StrictAttributes):
    """The true state of a broker: its JVMs, its registration, and whether it has caught up."""

    healthy_states: tuple[int, ...] = (3,)  # the broker states in which it appears healthy
    is_broker, is_voter = True, False
    is_in_kraft = was_never_in_kraft = False

    def __init__(self, world: "World", place: int, nature: BrokerBehaviour) -> None:
        self.id = place + 1
        self.behaviour = nature
        self._world = world
        self._clock = world.clock
        born = self._clock.time - 5000 - place
        self.jvms = [
            SimulatedJvm(100 * self.id, born, round(born * 1000), True, True, 3, registered_at=0.0)
        ]
        self.czxid: int | None = world.next_czxid()
        self._owner = self.jvm
        self.should_run = True  # the service manager on the host wants it to run
        self.boots = 0  # how often the tool rebooted its host
        self.restarts = 0  # how often its supervisor restarted it since the last start command
        self.caught_up = True
        self.in_sync = True  # as far as the others have noticed
        self.version = self.installed_version = (
            ""  # the running and installed Kafka versions, if known
        )
        self.last_disrupted_at = 0.0  # when something other than the tool last disrupted it
        self.was_started_externally = False  # another user's start command launched a process

    @property
    def jvm(self) -> SimulatedJvm:
        return self.jvms[-1]

    @property
    def alive(self) -> bool:
        return self.jvm.alive

    @property
    def frozen(self) -> bool:
        return self.jvm.alive and self.jvm.frozen_until > self._clock.time

    @property
    def has_open_port(self) -> bool:
        return self.jvm.is_responding and self.jvm.state in (3, 6)

    @property
    def is_loading_coordinators(self) -> bool:
        """Whether its coordinators are loading, as they do for a while after it registers."""
        at = self.jvm.registered_at
        return self.alive and (
            at is None or self._clock.time < at + self.behaviour.coordinator_load_s
        )

    @property
    def metadata_current_until(self) -> float:
        """The time up to which its metadata is current."""
        return self._clock.time

    @property
    def registered(self) -> bool:
        """Whether the running JVM is the one that is registered."""
        return self.alive and self.czxid is not None and self._owner is self.jvm

    @property
    def _serves(self) -> bool:
        return self.registered and self.jvm.state in self.healthy_states

    @property
    def is_healthy(self) -> bool:
        # With --isr-grace, a disrupted broker may lag. The tests check each stop separately
        # instead.
        may_lag = bool(self._world.schedule.isr_grace_s and self.last_disrupted_at)
        return self._serves and (self.caught_up or may_lag) and not self.frozen

    # Actions on the broker
    def terminate(self) -> None:
        """Handle SIGTERM by starting a controlled shutdown."""
        life, nature = self.jvm, self.behaviour
        if not life.alive or life.is_stop_requested:
            return
        life.stop_requested_at = self._clock.time
        self._step(life, 0, lambda: self._set_state(life, 6))
        self._step(life, nature.unregisters_after_s, lambda: self._unregister(life))
        self._step(
            life,
            nature.unregisters_after_s + nature.stops_responding_after_s,
            lambda: setattr(life, "is_responding", False),
        )
        self._step(
            life,
            nature.unregisters_after_s + nature.stops_responding_after_s + nature.exits_after_s,
            lambda: self._end_cleanly(life),
        )

    def crash(self, life: SimulatedJvm) -> None:
        """Crash the JVM. The broker stays registered until its session times out."""
        if not life.alive:
            return
        self.last_disrupted_at = self._clock.time
        self._end(life)
        if self.should_run and self.behaviour.restarts_on_crash:
            self._clock.call_later(self.behaviour.restart_delay_s, self._launch_if_wanted)

    def freeze(self, seconds: float) -> None:
        life = self.jvm
        if not life.alive:
            return
        self.last_disrupted_at = self._clock.time
        life.frozen_until = self._clock.time + seconds
        if seconds > self._world.session_s and self._owner is life:
            self._clock.call_later(self._world.session_s, lambda: self._unregister(life))
            self._clock.call_later(seconds + 1, lambda: self._register_again(life))

    def launch(self) -> None:
        """Start a new JVM, unless one is already running."""
        if self.alive:
            return
        self.should_run, self.restarts = True, 0
        shown = self._clock.time + self.behaviour.clock_jump_s * len(self.jvms)
        life = SimulatedJvm(
            self.jvm.pid + 1, self._clock.time, round(shown * 1000), boot=self.boots
        )
        self.jvms.append(life)
        nature, number = self.behaviour, len(self.jvms) - 2
        self._step(life, nature.responds_after_s, lambda: setattr(life, "is_responding", True))
        self._step(
            life,
            nature.responds_after_s + nature.log_recovery_s / 2,
            lambda: self._set_state(life, 1),
        )
        self._step(
            life, nature.responds_after_s + nature.log_recovery_s, lambda: self._set_state(life, 2)
        )
        self._step(
            life,
            nature.responds_after_s + nature.log_recovery_s + nature.registers_after_s,
            lambda: self._register(life),
        )
        if number < len(nature.crashes_after_s):
            self._clock.call_later(nature.crashes_after_s[number], lambda: self.crash(life))

    def lose_session(self) -> None:
        """Lose the session, and register again in the same JVM."""
        life = self.jvm
        if self._owner is life and self.czxid is not None:
            self.last_disrupted_at = self._clock.time
            self._unregister(life)
            self._clock.call_later(1.5, lambda: self._register_again(life))

    def start_externally(self) -> None:
        if not self.alive:
            self.was_started_externally = True
            self.launch()

    def restart_externally(self) -> None:
        self.last_disrupted_at = self._clock.time
        self.terminate()
        self._launch_once_ended(self.jvm)

    def _launch_once_ended(self, life: SimulatedJvm) -> None:
        if life.alive:
            self._clock.call_later(1, lambda: self._launch_once_ended(life))
        else:
            self.last_disrupted_at = self._clock.time
            self.launch()

    def _launch_if_wanted(self) -> None:
        if self.should_run:
            self.last_disrupted_at = self._clock.time
            restarts = self.restarts
            self.launch()
            self.restarts = restarts + 1

    def _step(self, life: SimulatedJvm, seconds: float, step: Callable[[], None]) -> None:
        """Schedule a JVM's step, which is delayed while it is frozen and dropped if it exits."""

        def take() -> None:
            now = self._clock.time
            if life.frozen_until > now:
                self._step(life, life.frozen_until - now + 0.1, step)
            elif life.alive:
                step()
                self._world.record_state()

        self._clock.call_later(seconds, take)

    def _set_state(self, life: SimulatedJvm, state: int) -> None:
        if not (life.is_stop_requested and state < 6):
            life.state = state

    def _end_cleanly(self, life: SimulatedJvm) -> None:
        life.wrote_clean_shutdown_file = True
        self._end(life)

    def _end(self, life: SimulatedJvm) -> None:
        life.alive = life.is_responding = False
        life.exited_at = self._clock.time
        self.caught_up = False
        if self._owner is life and self.czxid is not None:
            self._clock.call_later(self._world.session_s, lambda: self._expire(life))
        self._world.record_state()

    def _expire(self, life: SimulatedJvm) -> None:
        if self._world.is_registry_down:
            self._clock.call_later(self._world.session_s, lambda: self._expire(life))
        else:
            self._unregister(life)

    def _unregister(self, life: SimulatedJvm) -> None:
        if self._owner is life and self.czxid is not None and not self._world.is_registry_down:
            self.czxid = None
            self.caught_up = self.in_sync = False
            self._world.elect_soon()
            self._world.record_state()

    def _register(self, life: SimulatedJvm) -> None:
        late = (
            self._clock.time - life.started_at
            > self._world.session_s
            + self.behaviour.responds_after_s
            + self.behaviour.log_recovery_s
        )
        if self._world.is_registry_down and self.behaviour.needs_zookeeper and late:
            self.crash(life)
        elif self._world.is_registry_down or self.czxid is not None:
            self._step(life, 1, lambda: self._register(life))
        elif not life.is_stop_requested:
            self._take_registration(life)
            self._step(life, self.behaviour.running_after_s, lambda: self._set_state(life, 3))

    def _register_again(self, life: SimulatedJvm) -> None:
        if life.alive and not life.is_stop_requested and self.czxid is None and life is self.jvm:
            if self._world.is_registry_down:
                self._clock.call_later(1, lambda: self._register_again(life))
            else:
                self._take_registration(life)

    def _take_registration(self, life: SimulatedJvm) -> None:
        self.czxid, self._owner = self._world.next_czxid(), life
        if life.registered_at is None:
            life.registered_at = self._clock.time
        self._step(
            life,
            self.behaviour.running_after_s + self.behaviour.catch_up_s,
            lambda: self._catch_up(life),
        )
        self._world.elect_soon()

    def _catch_up(self, life: SimulatedJvm) -> None:
        if self._owner is life and self.czxid is not None:
            self.caught_up = self.in_sync = True
