"""A KRaft cluster on loopback addresses, with SSH, service scripts, metrics and fault injection."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from kafka.admin import (  # type: ignore[import-untyped,unused-ignore]
    ACL,
    ACLOperation,
    ACLPermissionType,
    ResourcePattern,
    ResourceType,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from kafka.protocol.admin.groups import (  # type: ignore[import-untyped,unused-ignore]
    DescribeGroupsRequest,
)
from kafka.protocol.consumer.group import (  # type: ignore[import-untyped,unused-ignore]
    LeaveGroupRequest,
)

from kafka_rolling_restart.errors import RegistryUnavailable

from .base import LOCK_GROUP, REQUEST_TIMEOUT, BaseLab
from .broker import ACTIVE_CONTROLLERS, OFFLINE_PARTITIONS
from .host import Host
from .host_scripts.process import wait_until
from .jars import NEWEST, POMS, fetch_jars
from .kraft_storage import format_storage
from .observer import Reading, read_node
from .settings import SCRAM, SECURE_PORT, Settings, kraft_settings, rack_of, secure_settings
from .subnet import FIRST_CONTROLLER, Subnet

FENCED = ("kafka.controller:type=KafkaController,name=FencedBrokerCount", "Value")
ACTIVE = ("kafka.controller:type=KafkaController,name=ActiveBrokerCount", "Value")
MOVE_TIMEOUT = 10.0  # s
Acl = tuple[ResourceType, str, ACLOperation]


class KraftLab(BaseLab):
    """A KRaft cluster that runs for the duration of the `with` block.

    Broker ids start at 1, and those of dedicated controllers at 101. With ``combined``, the brokers
    are the voters, and there are no dedicated controllers. ``version`` is the Kafka version, a key
    of `POMS`. Brokers are assigned round-robin to ``racks`` racks, and each rack has a replica of
    every partition. Each broker has a second listener with SASL_SSL and SCRAM, on which ACLs are
    enforced. Its certificate is issued by the CA in ``authority``.

    Measured with 3 brokers and 3 controllers on Kafka 4.1, on a shared machine with 2 cores and 24
    GiB:

    - The cluster is healthy after 13 s. A no-op reset takes 0.25 s, and the teardown 0.3 s.
    - RSS is 184 MiB per broker, 153 MiB per controller, and 1.0 GiB in total.
    - A broker stops in 2.5 s, and a controller in 0.2 to 0.9 s.
    - A broker restart takes 10 to 13 s. Even after a controlled shutdown, the new process is
      rejected with DUPLICATE_BROKER_REGISTRATION until the old 9 s session expires.
    - The quorum is static, but DescribeQuorum still lists the controllers' hosts in `nodes`.
    """

    def __init__(
        self,
        brokers: int = 3,
        controllers: int = 3,
        combined: bool = False,
        version: str = NEWEST,
        agents: str = "",
        racks: int = 0,
    ) -> None:
        super().__init__(agents, min(racks or 3, brokers))
        if version not in POMS:
            raise ValueError(f"version is one of {', '.join(POMS)}")
        self.combined = combined
        self._version = version
        self._racks = racks
        self._has_coordinator = False  # true once the lock group has had a coordinator
        self._brokers = range(1, brokers + 1)
        self._controllers = range(FIRST_CONTROLLER, FIRST_CONTROLLER + controllers)

    @property
    def voters(self) -> list[Host]:
        return self.hosts if self.combined else self.controllers

    @property
    def secure_bootstrap(self) -> str:
        return ",".join(host.endpoint(SECURE_PORT) for host in self.hosts)

    def client_properties(self, user: str, password: str) -> Path:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        path = self.home / f"{user}.properties"
        path.write_text(
            "security.protocol=SASL_SSL\n"
            f"sasl.mechanism={SCRAM}\n"
            f'sasl.jaas.config={module} required username="{user}" password="{password}";\n'
            "ssl.truststore.type=PEM\n"
            f"ssl.truststore.location={self.authority.file}\n"
        )
        path.chmod(0o600)
        return path

    def add_user(self, name: str, password: str, acls: Sequence[Acl]) -> None:
        mechanism = ScramMechanism.SCRAM_SHA_512
        with self.admin() as admin:
            admin.alter_user_scram_credentials(
                [UserScramCredentialUpsertion(name, mechanism, password.encode())]
            )
            for kind, resource, operation in acls:
                pattern = ResourcePattern(kind, resource)
                principal = f"User:{name}"
                admin.create_acls(
                    [ACL(principal, "*", operation, ACLPermissionType.ALLOW, pattern)]
                )

    def host(self, node_id: int) -> Host:
        return {host.id: host for host in self.nodes}[node_id]

    def quorum_leader(self) -> int | None:
        """Return the id of the quorum leader according to the voters, or None in an election."""
        readings = {voter.id: read_node(voter, REQUEST_TIMEOUT) for voter in self.voters}
        leaders = [
            node_id for node_id, reading in readings.items() if reading and reading.raft == "leader"
        ]
        return leaders[0] if len(leaders) == 1 else None

    def lock_holders(self) -> list[str]:
        """Return the member ids of the lock group: the lock holder and, briefly, any runs that fail
        to get the lock. The list is empty if no coordinator responds."""
        coordinator = self.lock_coordinator()
        if coordinator is None:
            return []
        self._has_coordinator = True
        try:
            request = DescribeGroupsRequest(groups=[LOCK_GROUP])
            response = self._protocol.ask(coordinator, request, REQUEST_TIMEOUT, highest=5)
        except RegistryUnavailable:
            return []
        return [member.member_id for member in response.groups[0].members]

    def _why_not_ready(self, readings: Mapping[int, Reading]) -> str:
        """Check that every voter is a leader or follower, that all nodes agree on the leader, and
        that the leader reports all brokers active and no offline partitions."""
        raft_states = {voter.id: readings[voter.id].raft for voter in self.voters}
        leaders = {reading.leader for reading in readings.values()}
        if not all(readings[voter.id].votes for voter in self.voters) or len(leaders) != 1:
            return f"the quorum is {raft_states}, led by {leaders}"
        leader = self.host(leaders.pop())
        expected_values = {
            ACTIVE_CONTROLLERS: 1,
            OFFLINE_PARTITIONS: 0,
            FENCED: 0,
            ACTIVE: len(self.hosts),
        }
        values = leader.metrics(list(expected_values), REQUEST_TIMEOUT)
        for metric, value in zip(expected_values, values, strict=True):
            if value != expected_values[metric]:
                return f"{metric[0]} of controller {leader.id} is {value}"
        return ""

    def delete_stale_locks(self) -> None:
        """Remove killed runs from the lock group, where they stay until their sessions expire."""
        if self._has_coordinator:  # the coordinator may be moving to another broker
            wait_until(lambda: self.lock_coordinator() is not None, MOVE_TIMEOUT)
        for member in self.lock_holders():
            coordinator = self.lock_coordinator()
            if coordinator is not None:
                request = LeaveGroupRequest(group_id=LOCK_GROUP, member_id=member)
                self._protocol.ask(coordinator, request, REQUEST_TIMEOUT, highest=2)

    def _boot(self, subnet: Subnet) -> None:
        jars = self._with_agents(fetch_jars(self._version))
        self.hosts = self._make_hosts(self._brokers)
        if not self.combined:
            self.controllers = self._make_hosts(self._controllers, "kafka-controller", "kafka")
        for node in self.nodes:
            roles = []
            if node in self.hosts:
                roles.append("broker")
            if node in self.voters:
                roles.append("controller")
            settings = self._settings_of(node, roles)
            node.install(jars, settings, heap="192m" if node in self.hosts else "128m")
        format_storage(jars, self.directory / "format", self.nodes)
        self._boot_nodes(self._are_ready, self.voters)

    def _settings_of(self, node: Host, roles: Sequence[str]) -> Settings:
        settings = kraft_settings(node, roles, self.voters, self._replication_factor)
        settings.update(secure_settings(self.authority, node, roles))
        settings.update(rack_of(node, self._racks))
        return settings

    def _are_ready(self) -> bool:
        return self.quorum_leader() is not None and all(
            (reading := read_node(host, REQUEST_TIMEOUT)) is not None and reading.serves
            for host in self.hosts
        )
