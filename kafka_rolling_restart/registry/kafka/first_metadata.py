"""Find the brokers of a ZooKeeper cluster that have not received any metadata since their start.

Such a broker is registered and responds, but it knows no brokers and no topics. That lasts for a
moment after every start. It does not end if the controller has stopped working, or if the broker
denies the controller's requests.
"""

from collections.abc import Collection, Hashable, Mapping
from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import KafkaClient

RESPONSE_S = 2.0
LOGIN_TRIPS = 8  # the round trips of a request on a new connection with TLS and SCRAM


class FirstMetadata:
    """Queries each process only until it has metadata, because a query costs a login."""

    def __init__(self, client: KafkaClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        # By broker id: its latest registration, and the one in which it was seen to have metadata.
        self.registrations: dict[int, Hashable] = {}
        self._confirmed: dict[int, Hashable] = {}
        self.missing: frozenset[int] = frozenset()  # registered, and had none when last seen

    def query(
        self, addresses: Mapping[int, Address], restarted: Collection[int], limit: float
    ) -> set[int]:
        """Update ``missing`` within ``limit`` s, and return the brokers that did not respond.

        Only the ``restarted`` brokers get all of that time. Another one may be hung, and must not
        delay the checks before its own restart.
        """
        short_limit = min(limit, RESPONSE_S + LOGIN_TRIPS * self._client.round_trip_s)
        calls = {}
        for broker_id, address in dict(addresses).items():
            if not self._is_confirmed(broker_id):
                timeout = limit if broker_id in restarted else short_limit
                calls[broker_id] = partial(self._has_metadata, broker_id, address, timeout)
        answers = self._clock.in_parallel(calls, limit=limit) if calls else {}
        silent = {broker_id for broker_id in calls if answers.get(broker_id) is None}
        without = {broker_id for broker_id in answers if answers[broker_id] is False}
        self.missing = self.missing.intersection(silent).union(without)
        return silent

    def _is_confirmed(self, broker_id: int) -> bool:
        if broker_id not in self._confirmed:
            return False
        return self._confirmed[broker_id] == self.registrations.get(broker_id)

    def _has_metadata(self, broker_id: int, address: Address, timeout: float) -> bool | None:
        registration = self.registrations.get(broker_id)  # another thread may see a newer one
        try:
            has_metadata = self._client.has_metadata(address, timeout)
        except RegistryUnavailable:
            return None
        if has_metadata:
            self._confirmed[broker_id] = registration
        return has_metadata
