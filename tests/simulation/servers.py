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
class Life:
    """One JVM of a broker. ``state`` is None while it has no KafkaServer yet."""

    pid: int
    born: float
    start_ms: int  # the start time according to the host's clock
    alive: bool = True
    answers: bool = False
    state: int | None = None
    told_at: float | None = None  # when it was told to stop, by the tool or anyone else
    frozen_until: float = 0.0
    registered_at: float | None = None  # when it first registered
    killed_by_us: bool = False  # one of the tool's commands killed it as its last step
    ended_at: float | None = None
    left_mark: bool = False  # it left the clean shutdown marker in its log directories
    boot: int = 0  # the boot of the host during which it started

    @property
    def told_to_stop(self) -> bool:
        return self.told_at is not None


class Server(StrictAttributes):
    """The true state of a broker: its JVMs, its registration, and whether it has caught up."""

    whole_states: tuple[int, ...] = (3,)  # the broker states in which it appears healthy
    is_broker, is_voter = True, False
    is_in_kraft = was_never_in_kraft = False

    def __init__(self, world: "World", place: int, nature: BrokerBehaviour) -> None:
        self.id = place + 1
        self.nature = nature
        self._world = world
        self._clock = world.clock
        born = self._clock.time - 5000 - place
        self.lives = [
            Life(100 * self.id, born, round(born * 1000), True, True, 3, registered_at=0.0)
        ]
        self.czxid: int | None = world.next_czxid()
        self._owner = self.life
        self.wanted = True  # the service manager on the host wants it to run
        self.boots = 0  # how often the tool rebooted its host
        self.restarts = 0  # how often its supervisor restarted it since the last start command
        self.caught_up = True
        self.in_sync = True  # as far as the others have noticed
        self.version = self.installed = ""  # the running and installed Kafka versions, if known
        self.last_blow = 0.0  # when something other than the tool last disrupted it
        self.was_started_by_somebody = False  # another user's start command launched a process

    @property
    def life(self) -> Life:
        return self.lives[-1]

    @property
    def alive(self) -> bool:
        return self.life.alive

    @property
    def frozen(self) -> bool:
        return self.life.alive and self.life.frozen_until > self._clock.time

    @property
    def has_open_port(self) -> bool:
        return self.life.answers and self.life.state in (3, 6)

    @property
    def loads(self) -> bool:
        """Whether its coordinators are loading, as they do for a while after it registers."""
        at = self.life.registered_at
        return self.alive and (at is None or self._clock.time < at + self.nature.coordinator_load_s)

    @property
    def knows_until(self) -> float:
        """The time up to which its metadata is current."""
        return self._clock.time

    @property
    def registered(self) -> bool:
        """Whether the running JVM is the one that is registered."""
        return self.alive and self.czxid is not None and self._owner is self.life

    @property
    def _serves(self) -> bool:
        return self.registered and self.life.state in self.whole_states

    @property
    def whole(self) -> bool:
        # With --isr-grace, a disrupted broker may lag. The tests check each stop separately
        # instead.
        may_lag = bool(self._world.schedule.isr_grace_s and self.last_blow)
        return self._serves and (self.caught_up or may_lag) and not self.frozen

    # Actions on the broker
    def terminate(self) -> None:
        """Handle SIGTERM by starting a controlled shutdown."""
        life, nature = self.life, self.nature
        if not life.alive or life.told_to_stop:
            return
        life.told_at = self._clock.time
        self._step(life, 0, lambda: self._set_state(life, 6))
        self._step(life, nature.unregisters_after_s, lambda: self._unregister(life))
        self._step(
            life,
            nature.unregisters_after_s + nature.stops_responding_after_s,
            lambda: setattr(life, "answers", False),
        )
        self._step(
            life,
            nature.unregisters_after_s + nature.stops_responding_after_s + nature.exits_after_s,
            lambda: self._end_cleanly(life),
        )

    def die(self, life: Life) -> None:
        """Crash the JVM. The broker stays registered until its session times out."""
        if not life.alive:
            return
        self.last_blow = self._clock.time
        self._end(life)
        if self.wanted and self.nature.restarts_on_crash:
            self._clock.plan(self.nature.restart_delay_s, self._launch_if_wanted)

    def freeze(self, seconds: float) -> None:
        life = self.life
        if not life.alive:
            return
        self.last_blow = self._clock.time
        life.frozen_until = self._clock.time + seconds
        if seconds > self._world.session_s and self._owner is life:
            self._clock.plan(self._world.session_s, lambda: self._unregister(life))
            self._clock.plan(seconds + 1, lambda: self._register_again(life))

    def launch(self) -> None:
        """Start a new JVM, unless one is already running."""
        if self.alive:
            return
        self.wanted, self.restarts = True, 0
        shown = self._clock.time + self.nature.clock_jump_s * len(self.lives)
        life = Life(self.life.pid + 1, self._clock.time, round(shown * 1000), boot=self.boots)
        self.lives.append(life)
        nature, number = self.nature, len(self.lives) - 2
        self._step(life, nature.responds_after_s, lambda: setattr(life, "answers", True))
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
            self._clock.plan(nature.crashes_after_s[number], lambda: self.die(life))

    def lose_session(self) -> None:
        """Lose the session, and register again in the same JVM."""
        life = self.life
        if self._owner is life and self.czxid is not None:
            self.last_blow = self._clock.time
            self._unregister(life)
            self._clock.plan(1.5, lambda: self._register_again(life))

    def start_by_somebody(self) -> None:
        if not self.alive:
            self.was_started_by_somebody = True
            self.launch()

    def restart_by_somebody(self) -> None:
        self.last_blow = self._clock.time
        self.terminate()
        self._launch_once_ended(self.life)

    def _launch_once_ended(self, life: Life) -> None:
        if life.alive:
            self._clock.plan(1, lambda: self._launch_once_ended(life))
        else:
            self.last_blow = self._clock.time
            self.launch()

    def _launch_if_wanted(self) -> None:
        if self.wanted:
            self.last_blow = self._clock.time
            restarts = self.restarts
            self.launch()
            self.restarts = restarts + 1

    def _step(self, life: Life, seconds: float, step: Callable[[], None]) -> None:
        """Schedule a JVM's step, which is delayed while it is frozen and dropped if it exits."""

        def take() -> None:
            now = self._clock.time
            if life.frozen_until > now:
                self._step(life, life.frozen_until - now + 0.1, step)
            elif life.alive:
                step()
                self._world.look()

        self._clock.plan(seconds, take)

    def _set_state(self, life: Life, state: int) -> None:
        if not (life.told_to_stop and state < 6):
            life.state = state

    def _end_cleanly(self, life: Life) -> None:
        life.left_mark = True
        self._end(life)

    def _end(self, life: Life) -> None:
        life.alive = life.answers = False
        life.ended_at = self._clock.time
        self.caught_up = False
        if self._owner is life and self.czxid is not None:
            self._clock.plan(self._world.session_s, lambda: self._expire(life))
        self._world.look()

    def _expire(self, life: Life) -> None:
        if self._world.registry_away:
            self._clock.plan(self._world.session_s, lambda: self._expire(life))
        else:
            self._unregister(life)

    def _unregister(self, life: Life) -> None:
        if self._owner is life and self.czxid is not None and not self._world.registry_away:
            self.czxid = None
            self.caught_up = self.in_sync = False
            self._world.elect_soon()
            self._world.look()

    def _register(self, life: Life) -> None:
        late = (
            self._clock.time - life.born
            > self._world.session_s + self.nature.responds_after_s + self.nature.log_recovery_s
        )
        if self._world.registry_away and self.nature.needs_zookeeper and late:
            self.die(life)
        elif self._world.registry_away or self.czxid is not None:
            self._step(life, 1, lambda: self._register(life))
        elif not life.told_to_stop:
            self._take_registration(life)
            self._step(life, self.nature.running_after_s, lambda: self._set_state(life, 3))

    def _register_again(self, life: Life) -> None:
        if life.alive and not life.told_to_stop and self.czxid is None and life is self.life:
            if self._world.registry_away:
                self._clock.plan(1, lambda: self._register_again(life))
            else:
                self._take_registration(life)

    def _take_registration(self, life: Life) -> None:
        self.czxid, self._owner = self._world.next_czxid(), life
        if life.registered_at is None:
            life.registered_at = self._clock.time
        self._step(
            life, self.nature.running_after_s + self.nature.catch_up_s, lambda: self._catch_up(life)
        )
        self._world.elect_soon()

    def _catch_up(self, life: Life) -> None:
        if self._owner is life and self.czxid is not None:
            self.caught_up = self.in_sync = True
