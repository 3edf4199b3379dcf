"""A cluster that is migrating from ZooKeeper to KRaft, as its own brokers report it.

The migration has three rolls (all of this was seen on Kafka 3.9.1, the last version that has both):

1. Brokers get the addresses of the KRaft controllers, and stay in ZooKeeper mode. After the last of
   them, these controllers take over.
2. Brokers change to KRaft mode, and leave ``/brokers/ids`` forever.
3. Controllers forget ZooKeeper. After this, there is no way back.

==================================  ==========  ==================  ===============  ==============
\\                                   before      between 1 and 2     in the middle    after 2
==================================  ==========  ==================  ===============  ==============
``/brokers/ids``                    all         all                 not in KRaft     nobody
``/controller``                     a broker    a controller        a controller     the last one
``/migration``                      there once a controller of KRaft was started; it stays
metadata of any broker              all         all                 all              all
who answers DescribeQuorum          nobody      nobody              those in KRaft   all
observers of the quorum             (unknown)   all                 all              all
ActiveControllerCount of brokers    1 in all    0                   0, or none       none
==================================  ==========  ==================  ===============  ==============

A broker in ZooKeeper mode also follows the log of the quorum, but reports only what the controller
sent it, so it is not asked if there is a broker in KRaft mode. Between the first two rolls there is
none. Then its data about partitions are correct, but it lists a stopped broker until that broker
comes back in KRaft mode. So a broker counts as a member if it is listed *and* answers on its
listener. The same applies if nothing listens at the address of any broker in KRaft mode, for
example if the first one dies while the second is being restarted.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence
from kafka_rolling_restart.registry.kafka.client import Nodes

MEMBER = "a member of the cluster"
NO_MEMBER = "not a member of the cluster"
LISTED = "listed as a member by a broker in ZooKeeper mode"


class Modes:
    """The mode in which each broker runs, as it last answered: ZooKeeper mode or KRaft mode."""

    def __init__(self) -> None:
        self._is_kraft: dict[int, bool] = {}
        # the result of the last ping of each broker
        self._pings = defaultdict[int, ListenerStatus](lambda: ListenerStatus(serves=False))

    def learn(self, pings: Mapping[int, ListenerStatus]) -> None:
        """Remember these answers. A broker that does not answer keeps the mode that it had."""
        self._pings.update(pings)
        modes = {broker_id: ping.is_kraft for broker_id, ping in pings.items() if ping.serves}
        self._is_kraft.update(modes)

    @property
    def in_kraft(self) -> frozenset[int]:
        """The brokers that were in KRaft mode when they last answered."""
        return frozenset(broker_id for broker_id, is_kraft in self._is_kraft.items() if is_kraft)

    @property
    def on_zookeeper(self) -> frozenset[int]:
        """The brokers that were in ZooKeeper mode when they last answered."""
        return frozenset(self._is_kraft) - self.in_kraft

    def unknown(self, ids: Collection[int]) -> list[int]:
        """Return which of these brokers have never answered, so that their mode is not known."""
        return [broker_id for broker_id in ids if broker_id not in self._is_kraft]

    def refuses(self, broker_id: int) -> bool:
        """Return whether nothing listened at the address of a broker when it was last asked."""
        return self._pings[broker_id].refused

    def with_quorum(self, ids: Collection[int]) -> list[int]:
        """Return which of these brokers may know the quorum: those in KRaft mode.

        If none is known to be in KRaft mode, return those whose mode is not known, unless nothing
        listens there: they may be in KRaft mode. If no mode is known, return all.
        """
        if in_kraft := self.in_kraft:
            return [broker_id for broker_id in ids if broker_id in in_kraft]
        if not self.on_zookeeper:
            return list(ids)
        return [broker_id for broker_id in self.unknown(ids) if not self.refuses(broker_id)]

    def observation(self, broker_id: int, answers: Sequence[Nodes]) -> Membership:
        """Return whether a broker is in the cluster, according to all brokers that were asked, and
        to its own listener when it was last asked."""
        listed = {broker_id in nodes.brokers for nodes in answers}
        if listed == {False}:
            return Membership(Presence.ABSENT, description=NO_MEMBER)
        if self.refuses(broker_id):
            text = f"{LISTED}, but nothing is listening at its address"
            return Membership(Presence.ABSENT, description=text)
        if self._pings[broker_id].serves and len(listed) == 1:
            return Membership(Presence.PRESENT, description=MEMBER)
        doubt = "not by another" if len(listed) > 1 else "is not responding on its listener"
        text = f"broker {broker_id} is {LISTED}, and {doubt}"
        return Membership(Presence.UNKNOWN, description=text)
