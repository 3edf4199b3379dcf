"""ZooKeeper TLS, authentication and ACLs, tested against a real server without brokers."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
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
from .subnet import ZOOKEEPER_HOST, claim_subnet
from .zookeeper import LOGIN, PORT, SECURE_PORT, ZooKeeperServer

USER, PASSWORD = LOGIN
CHROOT_NUMBERS = count(1)
REGISTRATION = json.dumps({"host": "n1", "endpoints": []}).encode()
DIGEST_LOGIN = ZooKeeperAccess(login=Login("--zookeeper-user", USER, Secret(PASSWORD)))
WRONG_PASSWORD = ZooKeeperAccess(login=Login("--zookeeper-user", USER, Secret("hunter2")))
ANONYMOUS = ZooKeeperAccess()
OWNER_ACL = make_digest_acl(*LOGIN, all=True)


@dataclass(frozen=True)
class ZooKeeperChroot:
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
    def directory(self) -> Path:
        return self.authority.directory

    def set_acls(self, path: str, *acl: Any) -> None:
        self.admin.ensure_path(self.chroot + path)
        self.admin.set_acls(self.chroot + path, list(acl))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, CertificateAuthority]]:
    directory = tmp_path_factory.mktemp("zookeeper")
    subnet = claim_subnet()
    address = subnet.address(ZOOKEEPER_HOST)
    authority = CertificateAuthority(directory)
    zookeeper = ZooKeeperServer(address, directory / address, fetch_jars(), [address], authority)
    zookeeper.start()
    try:
        yield address, authority
    finally:
        zookeeper.kill()
        subnet.release()


@pytest.fixture
def harness(server: tuple[str, CertificateAuthority]) -> Iterator[ZooKeeperChroot]:
    address, authority = server
    admin = KazooClient(hosts=f"{address}:{PORT}", auth_data=[("digest", ":".join(LOGIN))])
    admin.start(timeout=30)
    chroot = f"/{next(CHROOT_NUMBERS)}"
    admin.create(f"{chroot}{IDS}/1", REGISTRATION, makepath=True)
    yield ZooKeeperChroot(address, authority, chroot, admin)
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


def assert_lock_was_never_lost(lock: Any) -> None:
    was_reacquired = lock.ensure_held()
    assert not was_reacquired


def tls_access(harness: ZooKeeperChroot, ca: str = "ca") -> ZooKeeperAccess:
    client = str(harness.authority.issue("client"))
    return ZooKeeperAccess(load_tls("--zookeeper", f"{harness.directory}/{ca}.pem", client, None))


def connection_error(hosts: str, access: ZooKeeperAccess) -> str:
    """Expect the connection to fail, and return the error message."""
    with pytest.raises(RegistryUnavailable) as raised, connected(hosts, access, timeout=1.5):
        pass
    return str(raised.value)


def test_registrations_are_read_with_mutual_tls_and_digest_authentication(
    harness: ZooKeeperChroot,
) -> None:
    """The harness registers broker 1 on host n1. Here, only the digest user may read its znode."""
    harness.set_acls(f"{IDS}/1", OWNER_ACL)
    access = replace(tls_access(harness), login=DIGEST_LOGIN.login)
    with connected(harness.secure_hosts, access) as zookeeper:
        assert zookeeper.brokers()[1].host == "n1"


def test_server_with_an_unknown_ca_or_a_wrong_host_name_is_rejected(
    harness: ZooKeeperChroot, name_server
) -> None:
    # Write other.pem, a CA that did not issue the server's certificate.
    CertificateAuthority(harness.directory, "other")
    # This name leads to the same server, but the certificate does not list it.
    name_server.records["zookeeper.test"] = [harness.address]
    another_name = f"zookeeper.test:{SECURE_PORT}"

    wrong_name_error = connection_error(another_name, tls_access(harness))
    unknown_ca_error = connection_error(harness.secure_hosts, tls_access(harness, ca="other"))

    assert "its certificate does not match the host name" in wrong_name_error
    assert "signed by an unknown CA" in unknown_ca_error


@pytest.mark.parametrize(("path", "access"), [(IDS, ANONYMOUS), (f"{IDS}/1", WRONG_PASSWORD)])
def test_denied_read_is_reported_with_its_path_and_permission(
    harness: ZooKeeperChroot, path: str, access: ZooKeeperAccess
) -> None:
    harness.set_acls(path, OWNER_ACL)

    with connected(harness.hosts, access) as zookeeper, pytest.raises(RegistryDenied) as raised:
        zookeeper.brokers()

    message = str(raised.value)
    reason = "the ACL does not grant the `read` permission"
    hint = "is the password correct?" if access.login else "--zookeeper-user"
    assert f"denied permission to read {path}: {reason}" in message
    assert hint in message
    # "hunter2" is the password in WRONG_PASSWORD.
    assert "hunter2" not in message


@pytest.mark.parametrize(
    ("path", "permissions", "missing_permission"),
    [
        ("", {"read": True}, "create"),
        (HOME, {"read": True, "delete": True}, "create"),
        (LOCK, {"read": True, "delete": True}, "create"),
        (LOCK, {"create": True, "delete": True}, "read"),
        (LOCK, {"read": True, "create": True}, ""),  # the ephemeral znode needs no delete
    ],
)
def test_missing_lock_permission_is_detected_without_writing(
    harness: ZooKeeperChroot, path: str, permissions: dict[str, bool], missing_permission: str
) -> None:
    """Anonymous users get only ``permissions`` on ``path``. `lock_problem` must name the permission
    that they lack to take the lock, and must not change any znode. If ``missing_permission`` is
    empty, they lack nothing and can take the lock."""
    harness.set_acls(path, OWNER_ACL, make_acl("world", "anyone", **permissions))
    versions_before = znode_versions(harness)
    expected_error = f"the ACL does not grant the `{missing_permission}` permission"
    with connected(harness.hosts, ANONYMOUS) as zookeeper:
        problem = zookeeper.lock_problem()
        if missing_permission == "create":
            with pytest.raises(Refused, match=expected_error), zookeeper.lock({}):
                pass
        assert znode_versions(harness) == versions_before
        if missing_permission:
            assert problem is not None
            assert expected_error in problem.text
        else:
            assert problem is None
            with zookeeper.lock({}) as lock:
                assert_lock_was_never_lost(lock)

    # The owner of the znodes has every permission.
    with connected(harness.hosts, DIGEST_LOGIN) as zookeeper:
        assert zookeeper.lock_problem() is None
        # During a KRaft migration, the tool also needs a second lock in Kafka. This test runs no
        # broker, so that lock is unavailable.
        zookeeper._is_migrating = True
        problem = zookeeper.lock_problem()
        assert problem is not None
        assert problem.code == "migration-lock"


def znode_versions(harness: ZooKeeperChroot, path: str = "") -> dict[str, Any]:
    full_path = harness.chroot + path
    stat = harness.admin.exists(full_path)
    nodes = {path: (stat.czxid, stat.version, stat.cversion, stat.aversion)}
    for name in harness.admin.get_children(full_path):
        nodes |= znode_versions(harness, f"{path}/{name}")
    return nodes


def test_authenticated_lock_cannot_be_changed_by_other_users(
    harness: ZooKeeperChroot,
) -> None:
    holder = {"user": "me", "host": "here", "pid": 1, "since": "now"}
    with (
        connected(harness.hosts, DIGEST_LOGIN) as lock_owner,
        connected(harness.hosts, DIGEST_LOGIN) as same_user,
        connected(harness.hosts, ANONYMOUS) as other_user,
        lock_owner.lock(holder) as lock,
    ):
        assert_lock_was_never_lost(lock)
        with pytest.raises(LockHeld, match="me on here, pid 1, since now"), same_user.lock({}):
            pass
        problem = other_user.lock_problem()
        assert problem is not None
        assert f"write below {LOCK}" in problem.text
        # The other user can read who holds the lock, but cannot delete or overwrite its znode.
        node = f"{LOCK}/{other_user._connection.children(LOCK)[0]}"
        client = other_user._connection.client
        data, _stat = client.get(node)
        assert json.loads(data) == holder
        with pytest.raises(NoAuthError):
            client.delete(node)
        with pytest.raises(NoAuthError):
            client.set(node, value=b"")
        assert_lock_was_never_lost(lock)


def test_unauthenticated_lock_has_an_open_acl(harness: ZooKeeperChroot) -> None:
    with connected(harness.hosts, ANONYMOUS) as zookeeper, zookeeper.lock({}):
        acls, _stat = harness.admin.get_acls(harness.chroot + LOCK)
        assert acls == OPEN_ACL_UNSAFE


def test_sasl_accepts_the_right_password_and_reports_a_wrong_one(harness: ZooKeeperChroot) -> None:
    sasl_owner_acl = make_acl("sasl", USER, all=True)
    harness.set_acls(f"{IDS}/1", sasl_owner_acl)

    with connected(harness.hosts, replace(DIGEST_LOGIN, scheme=SASL)) as zookeeper:
        assert zookeeper.brokers()[1].host == "n1"
        with zookeeper.lock({}):
            acls, _stat = harness.admin.get_acls(harness.chroot + LOCK)
            assert acls[0] == sasl_owner_acl

    error = connection_error(harness.hosts, replace(WRONG_PASSWORD, scheme=SASL))
    assert error.endswith(f"rejected the credentials of --zookeeper-user {USER}")
    # "hunter2" is the password in WRONG_PASSWORD.
    assert "hunter2" not in error
