"""ZooKeeper TLS, authentication and ACLs, tested against a real server without brokers."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import LockHeld, Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.registry.ensemble import HOME, LOCK, Connection
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.zookeeper import IDS, ZooKeeper
from kafka_rolling_restart.settings.access import SASL, KafkaAccess, Login, ZooKeeperAccess
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.tls import load_tls
from tests.support.samples.certificates import CertificateAuthority

from .jars import fetch_jars
from .subnet import claim_subnet
from .zookeeper import LOGIN, PORT, SECURE_PORT, ZooKeeperServer

NUMBERS = count(1)
REGISTRATION = json.dumps({"host": "n1", "endpoints": []}).encode()
BY_DIGEST = ZooKeeperAccess(login=Login("--zookeeper-user", LOGIN[0], Secret(LOGIN[1])))
WRONG = ZooKeeperAccess(login=Login("--zookeeper-user", LOGIN[0], Secret("hunter2")))
NOBODY = ZooKeeperAccess()
OWNER = make_digest_acl(*LOGIN, all=True)


@dataclass(frozen=True)
class Scene:
    """A ZooKeeper server, its CA, and a per-test chroot with one broker registration."""

    address: str
    authority: CertificateAuthority
    chroot: str
    admin: Any

    @property
    def hosts(self) -> str:
        return f"{self.address}:{PORT}{self.chroot}"

    @property
    def secure_hosts(self) -> str:
        return f"{self.address}:{SECURE_PORT}{self.chroot}"

    @property
    def folder(self) -> Path:
        return self.authority.directory

    def restrict(self, path: str, *acl: Any) -> None:
        self.admin.ensure_path(self.chroot + path)
        self.admin.set_acls(self.chroot + path, list(acl))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, CertificateAuthority]]:
    folder, subnet = tmp_path_factory.mktemp("zookeeper"), claim_subnet()
    address, authority = subnet.address(100), CertificateAuthority(folder)
    one = ZooKeeperServer(address, folder / address, fetch_jars(), [address], authority)
    one.start()
    try:
        yield address, authority
    finally:
        one.kill()
        subnet.release()


@pytest.fixture
def scene(server: tuple[str, CertificateAuthority]) -> Iterator[Scene]:
    admin = KazooClient(hosts=f"{server[0]}:{PORT}", auth_data=[("digest", ":".join(LOGIN))])
    admin.start(timeout=30)
    chroot = f"/{next(NUMBERS)}"
    admin.create(f"{chroot}{IDS}/1", REGISTRATION, makepath=True)
    yield Scene(*server, chroot, admin)
    admin.stop()
    admin.close()


@contextmanager
def connected(hosts: str, access: ZooKeeperAccess, timeout: float = 5.0) -> Iterator[ZooKeeper]:
    clock = Clock()
    brokers = Brokers(KafkaClient(KafkaAccess(), clock), clock, timeout, has_zookeeper=True)
    connection = Connection(hosts, timeout, access, clock)
    with closing(ZooKeeper(connection, brokers)) as zookeeper:
        zookeeper.connect()
        yield zookeeper


def over_tls(scene: Scene, ca: str = "ca") -> ZooKeeperAccess:
    client = str(scene.authority.issue("client"))
    return ZooKeeperAccess(load_tls("--zookeeper", f"{scene.folder}/{ca}.pem", client, None))


def why_not(hosts: str, access: ZooKeeperAccess) -> str:
    """Expect the connection to fail, and return the error message."""
    with pytest.raises(RegistryUnavailable) as raised, connected(hosts, access, 1.5):
        pass
    return str(raised.value)


def test_registrations_are_read_over_tls_with_a_client_certificate_and_a_login(
    scene: Scene,
) -> None:
    scene.restrict(f"{IDS}/1", OWNER)
    access = replace(over_tls(scene), login=BY_DIGEST.login)
    with connected(scene.secure_hosts, access) as zookeeper:
        assert zookeeper.brokers()[1].host == "n1"


def test_server_with_an_unknown_ca_or_a_wrong_host_name_is_rejected(scene: Scene) -> None:
    CertificateAuthority(scene.folder, "other")
    # inet_aton resolves this three-part form to the same address, but the certificate lacks it.
    another_name = f"127.0.{int(scene.address.split('.')[2]) * 256 + 100}:{SECURE_PORT}"
    assert "its certificate does not match the host name" in why_not(another_name, over_tls(scene))
    stranger = over_tls(scene, "other")
    assert "signed by an unknown CA" in why_not(scene.secure_hosts, stranger)


@pytest.mark.parametrize(("path", "access"), [(IDS, NOBODY), (f"{IDS}/1", WRONG)])
def test_denied_read_is_reported_with_its_path_and_permission(
    scene: Scene, path: str, access: ZooKeeperAccess
) -> None:
    scene.restrict(path, OWNER)
    with connected(scene.hosts, access) as zookeeper, pytest.raises(RegistryDenied) as raised:
        zookeeper.brokers()
    assert f"denied permission to read {path}: the ACL does not grant the `read` permission" in str(
        raised.value
    )
    hint = "is the password correct?" if access.login else "--zookeeper-user"
    assert hint in str(raised.value) and "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("path", "rights", "missing"),
    [
        ("", {"read": True}, "create"),
        (HOME, {"read": True, "delete": True}, "create"),
        (LOCK, {"read": True, "delete": True}, "create"),
        (LOCK, {"create": True, "delete": True}, "read"),
        (LOCK, {"read": True, "create": True}, ""),  # the ephemeral znode needs no delete
    ],
)
def test_missing_lock_permission_is_detected_without_writing(
    scene: Scene, path: str, rights: dict[str, bool], missing: str
) -> None:
    scene.restrict(path, OWNER, make_acl("world", "anyone", **rights))
    before, why = tree(scene), f"the ACL does not grant the `{missing}` permission"
    with connected(scene.hosts, NOBODY) as zookeeper:
        problem = zookeeper.lock_problem()
        if missing == "create":
            with pytest.raises(Refused, match=why), zookeeper.lock({}):
                pass
        assert tree(scene) == before
        if missing:
            assert problem is not None and why in problem.text
        else:
            assert problem is None
            with zookeeper.lock({}) as lock:
                assert not lock.ensure_held()
    with connected(scene.hosts, BY_DIGEST) as zookeeper:
        assert zookeeper.lock_problem() is None
        zookeeper._is_migrating = True  # a migration also needs the KRaft lock, and thus Kafka
        problem = zookeeper.lock_problem()
        assert problem is not None and problem.code == "migration-lock"


def tree(scene: Scene, path: str = "") -> dict[str, Any]:
    whole = scene.chroot + path
    stat = scene.admin.exists(whole)
    nodes = {path: (stat.czxid, stat.version, stat.cversion, stat.aversion)}
    for name in scene.admin.get_children(whole):
        nodes |= tree(scene, f"{path}/{name}")
    return nodes


def test_authenticated_lock_cannot_be_changed_by_other_users(
    scene: Scene,
) -> None:
    holder = {"user": "me", "host": "here", "pid": 1, "since": "now"}
    with (
        connected(scene.hosts, BY_DIGEST) as ours,
        connected(scene.hosts, BY_DIGEST) as mine_too,
        connected(scene.hosts, NOBODY) as theirs,
        ours.lock(holder) as lock,
    ):
        assert not lock.ensure_held()
        with pytest.raises(LockHeld, match="me on here, pid 1, since now"), mine_too.lock({}):
            pass
        problem = theirs.lock_problem()
        assert problem is not None and f"write below {LOCK}" in problem.text
        node = f"{LOCK}/{theirs._connection.children(LOCK)[0]}"
        client = theirs._connection.client
        assert json.loads(client.get(node)[0]) == holder
        for change in (client.delete, partial(client.set, value=b"")):
            with pytest.raises(NoAuthError):
                change(node)
        assert not lock.ensure_held()


def test_unauthenticated_lock_has_an_open_acl(scene: Scene) -> None:
    with connected(scene.hosts, NOBODY) as zookeeper, zookeeper.lock({}):
        assert scene.admin.get_acls(scene.chroot + LOCK)[0] == OPEN_ACL_UNSAFE


def test_sasl_accepts_the_right_password_and_reports_a_wrong_one(scene: Scene) -> None:
    scene.restrict(f"{IDS}/1", make_acl("sasl", LOGIN[0], all=True))
    with connected(scene.hosts, replace(BY_DIGEST, scheme=SASL)) as zookeeper:
        assert zookeeper.brokers()[1].host == "n1"
        with zookeeper.lock({}):
            assert scene.admin.get_acls(scene.chroot + LOCK)[0][0] == make_acl(
                "sasl", LOGIN[0], all=True
            )
    said = why_not(scene.hosts, replace(WRONG, scheme=SASL))
    assert (
        said.endswith(f"rejected the credentials of --zookeeper-user {LOGIN[0]}")
        and "hunter2" not in said
    )
