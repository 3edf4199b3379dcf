"""The true state of the brokers: their JVMs and their registrations."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.simulation.schedule import BrokerBehaviour
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

SESSION_S = 18.0  # Kafka's zookeeper.session.timeout.ms

# Values of Kafka's BrokerState metric
STARTING = 1
RECOVERY = 2
RUNNING = 3
PENDING_CONTROLLED_SHUTDOWN = 6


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
    has_crashed: bool = False
    is_auto_restart: bool = False  # the supervisor launched it after a crash
    is_started_externally: bool = False  # another user launched it
    wrote_clean_shutdown_file: bool = False
    boot: int = 0  # the boot of the host during which it started

    @property
    def is_stop_requested(self) -> bool:
        return self.stop_requested_at is not None


class Server(StrictAttributes):
    """The true state of a broker: its JVMs, its registration, and whether it has caught up."""

    healthy_states: tuple[int, ...] = (RUNNING,)  # the broker states in which it appears healthy
    is_broker = True
    is_voter = False
    is_in_kraft = False
    was_never_in_kraft = False

    def __init__(self, world: "World", index: int, behaviour: BrokerBehaviour) -> None:
        self.id = index + 1
        self.behaviour = behaviour
        self._world = world
        self._clock = world.clock
        started_at = self._clock.time - 5000 - index
        self.jvms = [
            SimulatedJvm(
                pid=100 * self.id,
                started_at=started_at,
                start_ms=round(started_at * 1000),
                is_responding=True,
                state=RUNNING,
                registered_at=0.0,
            )
        ]
        # The ZooKeeper transaction id of its registration, or None while it is not registered.
        self.czxid: int | None = world.next_czxid()
        self._registered_jvm = self.jvm
        self.should_run = True  # the service manager on the host wants it to run
        self.boots = 0  # how often the tool rebooted its host
        self.restarts = 0  # how often its supervisor restarted it since the last start command
        self.caught_up = True
        self.in_sync = True  # whether the cluster's metadata lists it in the ISRs
        self.version = ""  # the running Kafka version, if known
        self.installed_version = ""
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
        return self.jvm.is_responding and self.jvm.state in (RUNNING, PENDING_CONTROLLED_SHUTDOWN)

    @property
    def is_loading_coordinators(self) -> bool:
        """Whether its coordinators are loading, as they do for a while after it registers."""
        registered_at = self.jvm.registered_at
        return self.alive and (
            registered_at is None
            or self._clock.time < registered_at + self.behaviour.coordinator_load_s
        )

    @property
    def awaits_metadata(self) -> bool:
        return not self._world.is_kraft and self._is_new_member(self.behaviour.metadata_delay_s)

    @property
    def awaits_leadership(self) -> bool:
        """Whether it has registered, but its partitions without another replica are offline."""
        has_single_replicas = self.is_broker and self._world.schedule.replication_factor == 1
        return has_single_replicas and self._is_new_member(self.behaviour.leadership_delay_s)

    def _is_new_member(self, seconds: float) -> bool:
        """Return whether a restarted JVM first registered less than ``seconds`` ago."""
        registered_at = self.jvm.registered_at
        if len(self.jvms) == 1 or registered_at is None:
            return False
        return self._clock.time < registered_at + seconds

    @property
    def metadata_current_until(self) -> float:
        """The time up to which this broker has received all metadata changes."""
        return self._clock.time

    @property
    def registered(self) -> bool:
        """Whether the running JVM is the one that is registered."""
        return self.alive and self.czxid is not None and self._registered_jvm is self.jvm

    @property
    def _serves(self) -> bool:
        return self.registered and self.jvm.state in self.healthy_states

    @property
    def is_healthy(self) -> bool:
        # With --isr-grace, a disrupted broker is treated as healthy even if it lags. The tests
        # check the safety of each stop separately.
        may_lag = bool(self._world.schedule.isr_grace_s and self.last_disrupted_at)
        return self._serves and (self.caught_up or may_lag) and not self.frozen

    # Actions on the broker
    def terminate(self) -> None:
        """Handle SIGTERM by starting a controlled shutdown."""
        jvm = self.jvm
        behaviour = self.behaviour
        if not jvm.alive or jvm.is_stop_requested:
            return
        jvm.stop_requested_at = self._clock.time
        self._schedule_step(jvm, 0, lambda: self._set_state(jvm, PENDING_CONTROLLED_SHUTDOWN))
        self._schedule_step(jvm, behaviour.unregisters_after_s, lambda: self._unregister(jvm))
        unresponsive_after_s = behaviour.unregisters_after_s + behaviour.stops_responding_after_s
        self._schedule_step(jvm, unresponsive_after_s, lambda: self._stop_responding(jvm))
        exited_after_s = unresponsive_after_s + behaviour.exits_after_s
        self._schedule_step(jvm, exited_after_s, lambda: self._exit_cleanly(jvm))

    def crash(self, jvm: SimulatedJvm) -> None:
        """Crash the JVM. The broker stays registered until its session times out."""
        if not jvm.alive:
            return
        self.last_disrupted_at = self._clock.time
        jvm.has_crashed = True
        self._exit(jvm)
        if self.should_run and self.behaviour.restarts_on_crash:
            self._clock.call_later(self.behaviour.restart_delay_s, self._auto_restart)

    def freeze(self, seconds: float) -> None:
        jvm = self.jvm
        if not jvm.alive:
            return
        self.last_disrupted_at = self._clock.time
        jvm.frozen_until = self._clock.time + seconds
        if seconds > self._world.session_s and self._registered_jvm is jvm:
            self._clock.call_later(self._world.session_s, lambda: self._unregister(jvm))
            self._clock.call_later(seconds + 1, lambda: self._register_again(jvm))

    def launch(self) -> None:
        """Start a new JVM, unless one is already running."""
        if self.alive:
            return
        self.should_run = True
        self.restarts = 0
        host_time = self._clock.time + self.behaviour.clock_jump_s * len(self.jvms)
        jvm = SimulatedJvm(
            pid=self.jvm.pid + 1,
            started_at=self._clock.time,
            start_ms=round(host_time * 1000),
            boot=self.boots,
        )
        self.jvms.append(jvm)

        behaviour = self.behaviour
        starting_after_s = behaviour.responds_after_s + behaviour.log_recovery_s / 2
        recovery_after_s = behaviour.responds_after_s + behaviour.log_recovery_s
        registered_after_s = recovery_after_s + behaviour.registers_after_s
        self._schedule_step(jvm, behaviour.responds_after_s, lambda: self._start_responding(jvm))
        self._schedule_step(jvm, starting_after_s, lambda: self._set_state(jvm, STARTING))
        self._schedule_step(jvm, recovery_after_s, lambda: self._set_state(jvm, RECOVERY))
        self._schedule_step(jvm, registered_after_s, lambda: self._register(jvm))

        # The first restart is attempt 0. At that point, ``jvms`` has two entries: the original JVM
        # and the new one.
        attempt = len(self.jvms) - 2
        if attempt < len(behaviour.crashes_after_s):
            self._clock.call_later(behaviour.crashes_after_s[attempt], lambda: self.crash(jvm))

    def lose_session(self) -> None:
        """Lose the session, and register again in the same JVM."""
        jvm = self.jvm
        if self._registered_jvm is jvm and self.czxid is not None:
            self.last_disrupted_at = self._clock.time
            self._unregister(jvm)
            self._clock.call_later(1.5, lambda: self._register_again(jvm))

    def start_externally(self) -> None:
        if not self.alive:
            self.was_started_externally = True
            self.launch()
            self.jvm.is_started_externally = True

    def restart_externally(self) -> None:
        self.last_disrupted_at = self._clock.time
        self.terminate()
        self._launch_after_exit(self.jvm)

    def _launch_after_exit(self, jvm: SimulatedJvm) -> None:
        if jvm.alive:
            self._clock.call_later(1, lambda: self._launch_after_exit(jvm))
        else:
            self.last_disrupted_at = self._clock.time
            self.launch()
            self.jvm.is_started_externally = True

    def _auto_restart(self) -> None:
        if self.should_run:
            self.last_disrupted_at = self._clock.time
            restarts = self.restarts
            self.launch()
            self.restarts = restarts + 1
            self.jvm.is_auto_restart = True

    def _schedule_step(self, jvm: SimulatedJvm, seconds: float, step: Callable[[], None]) -> None:
        """Run ``step`` after ``seconds``.

        The step is postponed while the JVM is frozen. It is dropped if the JVM exits first.
        """

        def run_step() -> None:
            now = self._clock.time
            if jvm.frozen_until > now:
                self._schedule_step(jvm, jvm.frozen_until - now + 0.1, step)
            elif jvm.alive:
                step()
                self._world.record_state()

        self._clock.call_later(seconds, run_step)

    def _start_responding(self, jvm: SimulatedJvm) -> None:
        jvm.is_responding = True

    def _stop_responding(self, jvm: SimulatedJvm) -> None:
        jvm.is_responding = False

    def _set_state(self, jvm: SimulatedJvm, state: int) -> None:
        if not (jvm.is_stop_requested and state < PENDING_CONTROLLED_SHUTDOWN):
            jvm.state = state

    def _exit_cleanly(self, jvm: SimulatedJvm) -> None:
        jvm.wrote_clean_shutdown_file = True
        self._exit(jvm)

    def _exit(self, jvm: SimulatedJvm) -> None:
        jvm.alive = False
        jvm.is_responding = False
        jvm.exited_at = self._clock.time
        self.caught_up = False
        if self._registered_jvm is jvm and self.czxid is not None:
            self._clock.call_later(self._world.session_s, lambda: self._expire_session(jvm))
        self._world.record_state()

    def _expire_session(self, jvm: SimulatedJvm) -> None:
        if self._world.is_registry_down:
            self._clock.call_later(self._world.session_s, lambda: self._expire_session(jvm))
        else:
            self._unregister(jvm)

    def _unregister(self, jvm: SimulatedJvm) -> None:
        if (
            self._registered_jvm is jvm
            and self.czxid is not None
            and not self._world.is_registry_down
        ):
            self.czxid = None
            self.caught_up = False
            self.in_sync = False
            self._world.elect_soon()
            self._world.record_state()

    def _register(self, jvm: SimulatedJvm) -> None:
        behaviour = self.behaviour
        timeout_s = self._world.session_s + behaviour.responds_after_s + behaviour.log_recovery_s
        has_timed_out = self._clock.time - jvm.started_at > timeout_s
        if self._world.is_registry_down and behaviour.needs_zookeeper and has_timed_out:
            self.crash(jvm)
        elif self._world.is_registry_down or self.czxid is not None:
            self._schedule_step(jvm, 1, lambda: self._register(jvm))
        elif not jvm.is_stop_requested:
            self._take_registration(jvm)
            self._schedule_step(
                jvm, self.behaviour.running_after_s, lambda: self._set_state(jvm, RUNNING)
            )

    def _register_again(self, jvm: SimulatedJvm) -> None:
        if jvm.alive and not jvm.is_stop_requested and self.czxid is None and jvm is self.jvm:
            if self._world.is_registry_down:
                self._clock.call_later(1, lambda: self._register_again(jvm))
            else:
                self._take_registration(jvm)

    def _take_registration(self, jvm: SimulatedJvm) -> None:
        self.czxid = self._world.next_czxid()
        self._registered_jvm = jvm
        if jvm.registered_at is None:
            jvm.registered_at = self._clock.time
        self._schedule_step(
            jvm,
            self.behaviour.running_after_s + self.behaviour.catch_up_s,
            lambda: self._catch_up(jvm),
        )
        self._world.elect_soon()

    def _catch_up(self, jvm: SimulatedJvm) -> None:
        if self.awaits_metadata or self.awaits_leadership:
            self._schedule_step(jvm, 0.5, lambda: self._catch_up(jvm))
        elif self._registered_jvm is jvm and self.czxid is not None:
            self.caught_up = True
            self.in_sync = True
