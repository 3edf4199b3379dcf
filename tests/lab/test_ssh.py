"""The tool's SSH client, tested against OpenSSH's sshd, ssh-agent and other programs."""

import getpass
import os
import shlex
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import SshError, UsageError
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.ssh.config import SshOptions

from .host_scripts.process import wait_until
from .prerequisites import program
from .ssh_files import KEY, PASS, PIPE, SSH_PORT, known_hosts_line, make_key
from .ssh_harness import PASSPHRASE, SshScene, run_on

pytestmark = pytest.mark.no_cluster

IN = "logged in"


@pytest.fixture(scope="module")
def scene_of_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshScene]:
    with SshScene(tmp_path_factory.mktemp("ssh")) as scene:
        scene.sshd(2, AllowTcpForwarding="no")
        yield scene


@pytest.fixture
def scene(scene_of_module: SshScene) -> SshScene:
    scene_of_module.reset(1, 2, 3, 4)
    for number in (1, 2, 3, 4):
        scene_of_module.authorize(number, scene_of_module.ssh / KEY)
    return scene_of_module


def logins(scene: SshScene) -> list[int]:
    """Return the host number (1 to 4) of each successful login, sorted by host."""
    numbers = (1, 2, 3, 4)
    logs = {number: scene.sshd(number).log.read_text() for number in numbers}
    return [one for one in numbers for _ in range(logs[one].count("Accepted publickey"))]


def error(scene: SshScene, name: str) -> str:
    with pytest.raises(SshError) as raised:
        scene.run(name)
    return str(raised.value)


def is_gone(pid: int) -> bool:
    return not Path(f"/proc/{pid}").exists()


@pytest.mark.parametrize(
    ("config", "hosts"),
    [
        ("Host n3\n  ProxyJump n1", [1, 3]),
        ("Host n3\n  ProxyJump n1,n4:{port}\nHost n4\n  Port 9\n  ProxyJump n2", [1, 3, 4]),
        ("Host n3\n  ProxyJump n4\nHost n4\n  ProxyJump n1", [1, 3, 4]),
        ("Host n3\n  ProxyCommand none\nHost *\n  ProxyJump n2", [3]),
        (
            "Host n1\n  ProxyCommand none\nHost n3\n  ProxyJump n1\nHost *\n  ProxyCommand false",
            [1, 3],
        ),
        (
            "Host n3\n  ProxyCommand {ssh} -F {home}/config -i {home}/id_ed25519 "
            "-o UserKnownHostsFile={home}/known_hosts -W %h:%p n1 2>/dev/null",
            [1, 3],
        ),
    ],
    ids=["one hop", "two hops", "a hop of a hop", "none", "none of a hop", "ssh itself"],
)
def test_host_is_reached_by_the_configured_route(
    scene: SshScene, config: str, hosts: list[int]
) -> None:
    scene.configure(config.format(port=SSH_PORT, ssh=program("ssh"), home=scene.ssh))
    assert scene.run("n3").output == IN
    assert logins(scene) == hosts


def test_connection_error_names_the_jump_host(scene: SshScene) -> None:
    scene.configure("Host n3\n  ProxyJump n1")
    scene.known_hosts.write_text(known_hosts_line(scene.address(3), scene.sshd(3).host_key))
    where = f"@{scene.address(1)} port {SSH_PORT} (jump host for n3)"
    assert f"{where}: its host key is not known (ssh-" in error(scene, "n3")
    scene.reset(1, 2, 3)
    scene.configure("Host n3\n  ProxyJump n2")
    assert f"@{scene.address(2)} port {SSH_PORT} cannot connect to it" in error(scene, "n3")
    scene.configure("Host n3\n  ProxyCommand echo no route today >&2; exit 1")
    assert "which printed: no route today" in error(scene, "n3")
    scene.configure("Host n3\n  ProxyJump n1\nHost n1\n  ProxyJump n3")
    with pytest.raises(UsageError, match="forms a loop: n3 via n1 via n3"):
        scene.host("n3")


def test_open_port_without_an_ssh_banner_is_reported(scene: SshScene) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address, port = server.getsockname()
        scene.configure(f"Host n3\n  HostName {address}\n  Port {port}\n  ConnectTimeout 1")
        assert "the port is open, but there is no response from an SSH server" in error(scene, "n3")


def test_proxy_command_runs_in_its_own_session_and_exits_on_close(scene: SshScene) -> None:
    file = scene.folder / "pid"
    scene.configure(
        f'Host n3\n  ProxyCommand sh -c \'echo $$ %n %h %p >{file}; exec "$0" -c "$1" %h %p\' '
        f"{sys.executable} {shlex.quote(PIPE)}"
    )
    with closing(scene.host("n3").connect()) as session:
        told, *words = file.read_text().split()
        assert words == ["n3", scene.address(3), str(SSH_PORT)]
        assert os.getsid(int(told)) == int(told)  # Ctrl-C does not reach the proxy command
        assert session.run("echo logged in", 10).output == IN
    assert wait_until(lambda: is_gone(int(told)), 5)


def test_a_host_key_that_a_proxy_command_writes_is_known(scene: SshScene) -> None:
    """FreeIPA's ProxyCommand writes host keys this way."""
    proven, written = scene.folder / "proven", scene.folder / "written"
    scene.known_hosts.rename(proven)
    scene.configure(
        f"Host n3\n  GlobalKnownHostsFile {written}\n"
        f'  ProxyCommand sh -c \'sleep 0.3; cp {proven} {written}; exec "$0" -c "$1" %h %p\' '
        f"{sys.executable} {shlex.quote(PIPE)}"
    )
    assert scene.run("n3").output == IN


def test_a_proxy_command_may_pass_its_connection(scene: SshScene) -> None:
    proxy = f"  ProxyUseFdpass yes\n  ProxyCommand {sys.executable} -c"
    scene.configure(f"Host n3\n{proxy} {shlex.quote(PASS)} %h %p")
    assert scene.run("n3").output == IN
    scene.configure(f"Host n3\n{proxy} 1")
    assert "no connection was passed" in error(scene, "n3")


def test_known_hosts_command_supplies_the_host_key(scene: SshScene) -> None:
    """FreeIPA supplies host keys this way."""
    known = scene.known_hosts.rename(scene.folder / "known")
    scene.configure(f"Host n3\n  KnownHostsCommand {program('grep')} -F %H {known}")
    assert scene.run("n3").output == IN
    assert not scene.known_hosts.exists()
    known.write_text(known_hosts_line(scene.address(3), scene.sshd(1).host_key))
    assert error(scene, "n3").endswith("Find out which")
    known.write_text("")
    assert "grep', '-F', '[" in error(scene, "n3")


def test_hanging_proxy_command_is_killed_on_login_timeout(scene: SshScene) -> None:
    file = scene.folder / "pid"
    loop = 'trap "" TERM HUP; echo $$ >{}; while :; do sleep 1; done'
    scene.configure(f"Host n3\n  ProxyCommand sh -c '{loop.format(file)}'")
    began = time.monotonic()
    with pytest.raises(SshError, match="SSH login failed: no response within 1 s"):
        scene.run("n3", login_s=1)
    assert time.monotonic() - began < 5
    assert is_gone(int(file.read_text()))


def test_identity_files_are_tried_in_their_order_each_key_once(scene: SshScene) -> None:
    first, second = scene.key("first"), scene.key("second", kind="ecdsa")
    scene.authorize(3, second)
    files = "".join(f"  IdentityFile {one}\n" for one in (first, first, second))
    scene.configure(f"Host n3\n{files}  IdentitiesOnly yes")
    assert scene.run("n3").output == IN
    scene.authorize(3)
    assert f"login refused: it refused {first}, {second}. Try" in error(scene, "n3")


def test_a_key_that_is_renewed_during_the_run_is_read_again(scene: SshScene) -> None:
    """Some certificate tools generate a new key with each certificate."""
    key = scene.key("short-lived")
    scene.configure(f"Host n3\n  IdentityFile {key}\n  IdentitiesOnly yes")
    host = scene.host("n3")
    key.unlink()
    scene.authorize(3, scene.key("short-lived"))
    assert run_on(host, "echo logged in").output == IN


def test_passphrase_is_prompted_once_for_all_hosts_and_jump_hosts(scene: SshScene) -> None:
    locked = scene.key("locked", PASSPHRASE)
    answers, asked = ["no", PASSPHRASE], list[str]()

    def ask(prompt: str) -> str:
        asked.append(prompt)
        return answers.pop(0)

    for number in (1, 3):
        scene.authorize(number, locked)
    scene.configure(f"Host n3\n  ProxyJump n1\nHost *\n  IdentityFile {locked}")
    assert scene.run("n3", ask=ask).output == IN
    assert len(asked) == 2 and asked[0] == f"passphrase for {locked}: "
    with pytest.raises(UsageError, match=f"{locked}: the passphrase is wrong"):
        scene.host("n3", ask=lambda prompt: "wrong")


def test_key_in_the_agent_needs_no_passphrase_and_only_its_public_file(
    scene: SshScene,
) -> None:
    locked = scene.key("locked", PASSPHRASE)
    scene.authorize(3, locked)
    agent, asked = scene.agent(locked, passphrase=PASSPHRASE), list[str]()

    def ask(prompt: str) -> str:
        asked.append(prompt)
        return "wrong"

    scene.configure(f"Host n3\n  IdentityFile {locked}\n  IdentitiesOnly yes")
    assert scene.run("n3", ask=ask, agent=agent).output == IN
    assert asked == []
    with pytest.raises(UsageError, match="the passphrase is wrong"):
        scene.host("n3", ask=ask)
    locked.unlink()
    assert scene.run("n3", agent=agent).output == IN


def test_agent_keys_do_not_exhaust_max_auth_tries_before_the_configured_key(
    scene: SshScene,
) -> None:
    mine, others = scene.key("mine"), [scene.key(f"other{number}") for number in range(4)]
    agent = scene.agent(*others, mine)
    scene.sshd(5, MaxAuthTries="3")
    scene.known_hosts.write_text(known_hosts_line(scene.address(5), scene.sshd(5).host_key))
    scene.authorize(5, mine)
    scene.configure(f"Host n5\n  IdentityFile {mine}.pub")
    assert scene.run("n5", agent=agent).output == IN
    scene.configure()
    with pytest.raises(SshError, match="too many failures.*IdentitiesOnly yes"):
        scene.run("n5", agent=agent)


def test_only_the_configured_agent_is_used_and_it_is_never_forwarded(
    scene: SshScene,
) -> None:
    right, wrong = scene.agent(scene.ssh / KEY), scene.agent()
    scene.configure(
        f"Host n3\n  IdentityFile none\n  ForwardAgent yes\n  IdentityAgent {right.socket}"
    )
    assert scene.run("n3", agent=wrong).output == IN
    assert scene.run("n3", 'echo "<$SSH_AUTH_SOCK>"').output == "<>"
    scene.configure("Host n3\n  IdentityFile none\n  IdentityAgent none")
    with pytest.raises(SshError, match="login refused"):
        scene.run("n3", agent=right)


def test_agent_signs_only_with_accepted_keys_and_may_refuse(scene: SshScene) -> None:
    """Each signature may require the user to touch a security key or confirm a prompt."""
    unknown, refuses, right = scene.key("unknown"), scene.key("refuses"), scene.key("right")
    scene.authorize(3, refuses, right)
    agent = scene.agent()
    for key, *options in ((unknown, "-c"), (refuses, "-c"), (right,)):
        agent.add(key, "", *options)
    scene.configure("Host n3\n  IdentityFile none")
    assert scene.run("n3", agent=agent).output == IN
    asked = agent.asked.read_text()
    assert "refuses" in asked and asked.count("Allow use") == 1


def test_key_type_that_the_host_rejects_is_skipped(scene: SshScene) -> None:
    first, second = scene.key("first", kind="rsa"), scene.key("second")
    sshd = scene.sshd(8, PubkeyAcceptedAlgorithms="ssh-ed25519")
    scene.known_hosts.write_text(known_hosts_line(scene.address(8), sshd.host_key))
    scene.authorize(8, first, second)
    scene.configure(f"Host n8\n  IdentityFile {first}\n  IdentityFile {second}")
    assert scene.run("n8").output == IN


@pytest.mark.parametrize(
    "where", ["beside the key", "in a file", "in a file, the key in an agent", "in an agent"]
)
def test_user_certificate_is_offered_with_its_key(scene: SshScene, where: str) -> None:
    authority, key = scene.key("authority"), scene.key("certified")
    sign = ["-s", str(authority), "-I", "me", "-n", getpass.getuser(), f"{key}.pub"]
    subprocess.run([program("ssh-keygen"), "-q", *sign], check=True)
    sshd = scene.sshd(6, TrustedUserCAKeys=str(scene.folder / "authorities"))
    (scene.folder / "authorities").write_text(Path(f"{authority}.pub").read_text())
    scene.known_hosts.write_text(known_hosts_line(scene.address(6), sshd.host_key))
    scene.authorize(6)
    keys = f"IdentityFile {key}"
    if where == "in an agent":
        keys = f"IdentityAgent {scene.agent(key).socket}"
        key.with_name("certified-cert.pub").unlink()
    elif where != "beside the key":
        certificate = key.with_name("certified-cert.pub").rename(scene.folder / "certificate")
        if "agent" in where:
            keys = f"IdentityAgent {scene.agent(key).socket}"
            key.unlink()
        keys += f"\n  CertificateFile {certificate}"
    scene.configure(f"Host n6\n  {keys}")
    assert scene.run("n6").output == IN


@pytest.mark.parametrize("checking", ["accept-new", "no", "yes"])
def test_a_changed_host_key_is_refused_whatever_is_configured(
    scene: SshScene, checking: str
) -> None:
    scene.configure(f"Host *\n  StrictHostKeyChecking {checking}")
    before = known_hosts_line(scene.address(3), scene.sshd(1).host_key)
    scene.known_hosts.write_text(before)
    assert f"does not match the one in {scene.known_hosts}, line 1" in error(scene, "n3")
    assert scene.known_hosts.read_text() == before and logins(scene) == []


def test_host_certificate_is_accepted_only_from_a_trusted_ca(scene: SshScene) -> None:
    authority, key = scene.folder / "host_authority", scene.folder / "certified_host"
    trusted = make_key(authority)
    make_key(key)
    sign = ["-s", str(authority), "-I", "host 10", "-h", "-n", scene.address(10), f"{key}.pub"]
    subprocess.run([program("ssh-keygen"), "-q", *sign], check=True)
    scene.sshd(10, HostKey=str(key), HostCertificate=f"{key}-cert.pub")
    scene.authorize(10, scene.ssh / KEY)
    scene.known_hosts.write_text(f"@cert-authority * {trusted}\n")
    assert scene.run("n10").output == IN
    scene.known_hosts.write_text(f"@cert-authority * {scene.sshd(1).host_key}\n")
    assert "it is signed by an untrusted CA" in error(scene, "n10")


def test_known_host_key_type_is_negotiated(scene: SshScene) -> None:
    rsa = scene.key("host_rsa", kind="rsa")
    scene.sshd(7, HostKey=f"{rsa}\nHostKey {scene.folder / '7' / 'ssh_host_ed25519_key'}")
    public_key = " ".join(Path(f"{rsa}.pub").read_text().split()[:2])
    scene.known_hosts.write_text(known_hosts_line(scene.address(7), public_key))
    assert scene.run("n7").output == IN


@pytest.mark.parametrize("place", ["config", "else where"])
def test_printed_ssh_command_logs_in_like_the_tool(scene: SshScene, place: str) -> None:
    config = (scene.ssh / "config").rename(scene.ssh / place)
    options = SshOptions(config=None if place == "config" else config)
    host = scene.host("n3", options=options)
    assert run_on(host, "echo logged in").output == IN
    words = [*shlex.split(host.typed()), "-o", "BatchMode=yes", "echo logged in"]
    assert subprocess.run(words, capture_output=True, text=True).stdout == f"{IN}\n"


def test_suggested_command_makes_ssh_prompt_for_the_host_key(scene: SshScene) -> None:
    """The command must prompt even if the SSH config disables prompts, as is usual for cron."""
    scene.configure("BatchMode yes\nStrictHostKeyChecking yes")
    scene.known_hosts.write_text("")
    line = error(scene, "n3").rpartition("then accept it: ")[2].strip("`")
    person = scene.folder / "person"
    person.write_text("#!/bin/sh\necho yes\n")
    person.chmod(0o700)
    env = {**os.environ, "SSH_ASKPASS": str(person), "SSH_ASKPASS_REQUIRE": "force"}
    subprocess.run(["sh", "-c", line], check=True, capture_output=True, env=env)
    assert scene.run("n3").output == IN


@pytest.mark.parametrize(
    ("setting", "only"),
    [
        ("Ciphers", "chacha20-poly1305@openssh.com"),
        ("MACs", "umac-128-etm@openssh.com"),
        ("KexAlgorithms", "sntrup761x25519-sha512@openssh.com"),
    ],
)
def test_missing_algorithm_is_reported_and_adding_it_fixes_the_login(
    tmp_path: Path, setting: str, only: str
) -> None:
    with SshScene(tmp_path) as scene:
        settings = {"Ciphers": "aes128-cbc,aes256-ctr", setting: only}
        sshd = scene.sshd(1, **settings)
        scene.reset(1)
        said = error(scene, "n1")
        assert (
            f"supports none of the {setting} offered by the server" in said and "Try:" not in said
        )
        config = sshd.authorized_keys.with_name("sshd_config")
        known = said.partition("Add ")[2].split()[0]
        config.write_text(config.read_text().replace(only, f"{only},{known}"))
        sshd.stop()
        sshd.start()
        assert scene.run("n1").output == IN


def test_host_that_cannot_run_commands_is_reported_with_the_reason(scene: SshScene) -> None:
    """Examples are a login shell that exits at once, and a session recorder that drops stdin."""
    forced = scene.folder / "forced"
    sshd = scene.sshd(9, ForceCommand=f". {forced}")
    scene.known_hosts.write_text(known_hosts_line(scene.address(9), sshd.host_key))
    runs = 'sh -c "$SSH_ORIGINAL_COMMAND"'
    for script, said in (
        (f"{runs} 2>&1", ""),
        (f"{runs} < /dev/null", "over SSH: the host does not forward stdin. Check"),
        (
            "echo not available. >&2; exit 1",
            "exited with code 1, and printed: not available. Check",
        ),
        ("echo Welcome", "exited with code 0, and printed: Welcome. Check"),
    ):
        forced.write_text(f"{script}\n")
        found = Host(scene.host("n9"), "true", "true").preflight(None).problems
        assert [problem.code for problem in found] == ["ssh-commands-fail"] * bool(said)
        assert said in "".join(map(str, found))


def test_a_command_that_prints_4_mib_on_each_stream_blocks_nothing(scene: SshScene) -> None:
    loud = "head -c 4194304 /dev/zero | tr '\\0' x | tee /dev/stderr"
    assert scene.run("n3", f"{loud}; exit 7").status == 7
