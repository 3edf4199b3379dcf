"""The true state of KRaft nodes: brokers, dedicated controllers and combined nodes."""

from typing import TYPE_CHECKING

from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S
from tests.simulation.schedule import BrokerBehaviour
from tests.simulation.servers import PENDING_CONTROLLED_SHUTDOWN, RUNNING, Server, SimulatedJvm

if TYPE_CHECKING:
    from tests.simulation.world import World

MAX_SHUTDOWN_S = 300.0  # how long a broker attempts a controlled shutdown, as in Kafka 4.1
FETCH_S = 0.2  # the normal lag of a node that follows the quorum


class Node(Server):
    """A node of a KRaft cluster.

    ``czxid`` is set while the node is a member: a broker that is not fenced, or a controller that
    follows the quorum.
    """

    # A broker in controlled shutdown still serves requests, so it appears healthy. The tool checks
    # for a shutdown only on the node that it is restarting.
    healthy_states = (RUNNING, PENDING_CONTROLLED_SHUTDOWN)

    def __init__(
        self,
        world: "World",
        index: int,
        behaviour: BrokerBehaviour,
        is_broker: bool,
        is_voter: bool,
    ) -> None:
        super().__init__(world, index, behaviour)
        self.is_broker = is_broker
        self.is_voter = is_voter
        self.votes = is_voter
        self.left_at: float | None = None  # when it stopped following the quorum, if it did
        self.lag_since = 0.0
        self.lag_until = 0.0
        # Between these two times, the node's metadata is frozen, but it appears to be caught up.
        self.stale_metadata_from = 0.0
        self.stale_metadata_until = 0.0

    @property
    def lags(self) -> bool:
        return self.lag_until > self._clock.time

    @property
    def behind_s(self) -> float:
        """The seconds since this node's metadata last matched the quorum's metadata."""
        now = self._clock.time
        if self.lags:
            return now - self.lag_since
        if self.frozen or not self.alive or self.left_at is not None:
            return now - (self.left_at if self.left_at is not None else now - 1e6)
        return FETCH_S

    @property
    def hides_stale_metadata(self) -> bool:
        return self.stale_metadata_until > self._clock.time

    @property
    def metadata_current_until(self) -> float:
        """The time up to which this node has received all metadata changes."""
        if self.hides_stale_metadata:
            return self.stale_metadata_from
        return max(self._clock.time - self.behind_s, 0.0)

    @property
    def is_in_kraft(self) -> bool:
        """Whether the node runs in KRaft mode. A migrating node does so only after a restart."""
        return len(self.jvms) > 1 or not self._world.schedule.migrates

    @property
    def can_describe_quorum(self) -> bool:
        return self.is_broker and self.is_in_kraft and self.has_open_port

    @property
    def was_never_in_kraft(self) -> bool:
        """Whether it has only ever registered in ZooKeeper mode.

        Brokers in ZooKeeper mode keep listing such a node.
        """
        return self._registered_jvm is self.jvms[0]

    @property
    def appears_healthy(self) -> bool:
        """Whether it is healthy, as far as other brokers can tell."""
        return super().is_healthy

    @property
    def is_healthy(self) -> bool:
        """Whether it is healthy, ignoring metadata lag that cannot be detected.

        Lag cannot be detected if the node hides it (see `serve_stale_metadata`), or if it has
        only just begun.
        """
        return super().is_healthy and (self.hides_stale_metadata or self.behind_s <= CAUGHT_UP_S)

    @property
    def is_only_out_of_sync(self) -> bool:
        """Whether it was never restarted, and is healthy apart from out-of-sync replicas."""
        follows_quorum = self.hides_stale_metadata or self.behind_s <= CAUGHT_UP_S
        return self._serves and not self.frozen and follows_quorum and self.jvm is self.jvms[0]

    # Actions on the node
    def terminate(self) -> None:
        jvm = self.jvm
        behaviour = self.behaviour
        if not jvm.alive or jvm.is_stop_requested:
            return
        since = jvm.stop_requested_at = self._clock.time
        if self.is_broker:
            self._schedule_step(jvm, 0, lambda: self._set_state(jvm, PENDING_CONTROLLED_SHUTDOWN))
            self._schedule_step(
                jvm, behaviour.unregisters_after_s, lambda: self._finish_shutdown(jvm, since)
            )
        else:
            self._schedule_step(
                jvm, behaviour.unregisters_after_s, lambda: self._stop_following(jvm)
            )
            self._schedule_step(
                jvm,
                behaviour.unregisters_after_s + behaviour.exits_after_s,
                lambda: self._exit(jvm),
            )

    def launch(self) -> None:
        if self.alive:
            return
        super().launch()
        jvm = self.jvm
        behaviour = self.behaviour
        self.votes = False
        self._schedule_step(
            jvm,
            behaviour.responds_after_s + behaviour.log_recovery_s,
            lambda: self._follow_quorum(jvm),
        )

    def freeze(self, seconds: float) -> None:
        if self.is_broker:
            super().freeze(seconds)
        elif self.alive:
            self.last_disrupted_at = self._clock.time
            self.jvm.frozen_until = self._clock.time + seconds
        if self.frozen:
            if self.left_at is None:
                self.left_at = self._clock.time
            self._clock.call_later(seconds + 0.1, lambda: self._follow_quorum(self.jvm))
            self._world.record_state()

    def fence(self, seconds: float) -> None:
        """Have the controller fence the broker for a while, as after a late heartbeat."""
        jvm = self.jvm
        if self.is_broker and self.registered:
            self.last_disrupted_at = self._clock.time
            self._unregister(jvm)
            self._clock.call_later(seconds, lambda: self._register_again(jvm))

    def lag(self, seconds: float) -> None:
        """Fall behind on metadata for a while, unless this node leads the quorum."""
        if self._world.controllers.leader is self:
            return
        now = self._clock.time
        if not self.lags:
            self.lag_since = now if self.left_at is None else self.left_at
        self.lag_until = max(self.lag_until, now + seconds)
        self._clock.call_later(CAUGHT_UP_S + 0.01, self._world.record_state)

    def fall_out_of_sync(self, seconds: float) -> None:
        """Drop out of the ISRs for a while, as a slow follower does."""
        jvm = self.jvm
        if self.is_broker and self.registered:
            self.last_disrupted_at = self._clock.time
            self.caught_up = False
            self.in_sync = False
            self._schedule_step(jvm, seconds, lambda: self._catch_up(jvm))

    def serve_stale_metadata(self, seconds: float) -> None:
        """Freeze this node's metadata for ``seconds``, while the node still appears caught up."""
        now = self._clock.time
        self.stale_metadata_from = now
        self.stale_metadata_until = now + seconds

    def _follow_quorum(self, jvm: SimulatedJvm) -> None:
        if jvm is self.jvm and jvm.alive and not jvm.is_stop_requested and not self.frozen:
            self.votes = self.is_voter
            # The node is still behind, so its lag began when it stopped following the quorum.
            if self.lags and self.left_at is not None:
                self.lag_since = self.left_at
            self.left_at = None
            if not self.is_broker:
                self._join(jvm)
            self._world.record_state()

    def _join(self, jvm: SimulatedJvm) -> None:
        """Register a dedicated controller as a member, now that it follows the quorum."""
        self.czxid = self._world.next_czxid()
        self._registered_jvm = jvm
        jvm.is_responding = True
        jvm.state = RUNNING
        jvm.registered_at = jvm.registered_at or self._clock.time
        self.caught_up = True
        self.in_sync = True

    def _register(self, jvm: SimulatedJvm) -> None:
        if self.is_broker:
            super()._register(jvm)

    def _take_registration(self, jvm: SimulatedJvm) -> None:
        super()._take_registration(jvm)
        self._clock.call_later(self.behaviour.coordinator_load_s + 0.01, self._world.record_state)

    def _register_again(self, jvm: SimulatedJvm) -> None:
        if self.is_broker:
            super()._register_again(jvm)

    def _stop_following(self, jvm: SimulatedJvm) -> None:
        self.votes = False
        jvm.is_responding = False
        if self.left_at is None:
            self.left_at = self._clock.time
        if not self.is_broker and self._registered_jvm is jvm:
            self.czxid = None
            self.caught_up = False

    def _finish_shutdown(self, jvm: SimulatedJvm, since: float) -> None:
        """Complete a controlled shutdown: the broker is fenced, and then exits.

        It waits while the quorum is unavailable or another broker lags.
        """
        if not self._world.can_finish_shutdown(self) and self._clock.time - since < MAX_SHUTDOWN_S:
            self._schedule_step(jvm, 1.0, lambda: self._finish_shutdown(jvm, since))
            return
        self._unregister(jvm)
        unresponsive_after_s = self.behaviour.stops_responding_after_s
        self._schedule_step(jvm, unresponsive_after_s, lambda: self._stop_responding(jvm))
        self._schedule_step(
            jvm,
            unresponsive_after_s + self.behaviour.exits_after_s,
            lambda: self._exit_cleanly(jvm),
        )

    def _exit(self, jvm: SimulatedJvm) -> None:
        self._stop_following(jvm)
        super()._exit(jvm)
