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
from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel

from .daemon import LabError
from .host_scripts.process import wait_until
from .prerequisites import program
from .ssh_files import FD_PASS_SCRIPT, KEY, RELAY_SCRIPT, SSH_PORT, known_hosts_line, make_key
from .ssh_harness import PASSPHRASE, SshHarness, run_on

pytestmark = pytest.mark.no_cluster

LOGGED_IN = "logged in"


@pytest.fixture(scope="module")
def shared_harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshHarness]:
    with SshHarness(tmp_path_factory.mktemp("ssh")) as harness:
        harness.sshd(2, AllowTcpForwarding="no")
        yield harness


@pytest.fixture
def harness(shared_harness: SshHarness) -> SshHarness:
    shared_harness.reset(1, 2, 3, 4)
    for number in (1, 2, 3, 4):
        shared_harness.authorize(number, shared_harness.ssh / KEY)
    return shared_harness


def hosts_logged_into(harness: SshHarness) -> list[int]:
    """Return the host number (1 to 4) of each successful login, sorted by host."""
    host_numbers = []
    for number in (1, 2, 3, 4):
        login_count = harness.sshd(number).log.read_text().count("Accepted publickey")
        host_numbers += [number] * login_count
    return host_numbers


def login_error(harness: SshHarness, name: str) -> str:
    with pytest.raises(SshError) as raised:
        harness.run(name)
    return str(raised.value)


def is_gone(pid: int) -> bool:
    return not Path(f"/proc/{pid}").exists()


@pytest.mark.parametrize(
    ("config", "expected_hosts"),
    [
        ("Host n3\n  ProxyJump n1", [1, 3]),
        # n4's own Port and ProxyJump settings would both fail. The ProxyJump line of n3 must
        # override them.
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
    ids=[
        "one jump host",
        "two jump hosts",
        "nested jump hosts",
        "proxy disabled for the target",
        "proxy disabled for the jump host",
        "ssh as ProxyCommand",
    ],
)
def test_host_is_reached_by_the_configured_route(
    harness: SshHarness, config: str, expected_hosts: list[int]
) -> None:
    """``expected_hosts`` has the number of each host that sees a login: n3 and its jump hosts."""
    harness.configure(config.format(port=SSH_PORT, ssh=program("ssh"), home=harness.ssh))
    assert harness.run("n3").output == LOGGED_IN
    assert hosts_logged_into(harness) == expected_hosts


def test_connection_error_names_the_jump_host(harness: SshHarness) -> None:
    harness.configure("Host n3\n  ProxyJump n1")
    # Only the target's host key is known, and not that of the jump host.
    harness.known_hosts.write_text(known_hosts_line(harness.address(3), harness.sshd(3).host_key))
    jump_host = f"@{harness.address(1)} port {SSH_PORT} (jump host for n3)"
    assert f"{jump_host}: its host key is not known (ssh-" in login_error(harness, "n3")

    # The jump host cannot forward: the fixture gives n2 `AllowTcpForwarding no`.
    harness.reset(1, 2, 3)
    harness.configure("Host n3\n  ProxyJump n2")
    assert f"@{harness.address(2)} port {SSH_PORT} cannot connect to it" in login_error(
        harness, "n3"
    )

    # The proxy command fails.
    harness.configure("Host n3\n  ProxyCommand echo no route today >&2; exit 1")
    assert "which printed: no route today" in login_error(harness, "n3")

    # Two hosts name each other as their jump host.
    harness.configure("Host n3\n  ProxyJump n1\nHost n1\n  ProxyJump n3")

    with pytest.raises(UsageError, match="forms a loop: n3 via n1 via n3"):
        harness.host("n3")


def test_open_port_without_an_ssh_banner_is_reported(harness: SshHarness) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address, port = server.getsockname()
        harness.configure(f"Host n3\n  HostName {address}\n  Port {port}\n  ConnectTimeout 1")
        assert "the port is open, but there is no response from an SSH server" in login_error(
            harness, "n3"
        )


def test_proxy_command_runs_in_its_own_session_and_exits_on_close(harness: SshHarness) -> None:
    """The tool must run the ProxyCommand in a separate process session, so that Ctrl-C in the
    terminal does not kill it. The command must exit when the SSH connection is closed."""
    pid_file = harness.directory / "pid"
    # The proxy command records its pid and ssh's tokens, then relays the connection.
    script = f'echo $$ %n %h %p >{pid_file}; exec "$0" -c "$1" %h %p'
    relay = f"{sys.executable} {shlex.quote(RELAY_SCRIPT)}"
    harness.configure(f"Host n3\n  ProxyCommand sh -c '{script}' {relay}")

    with closing(harness.host("n3").connect()) as session:
        pid, *tokens = pid_file.read_text().split()
        assert tokens == ["n3", harness.address(3), str(SSH_PORT)]
        assert os.getsid(int(pid)) == int(pid)  # Ctrl-C does not reach the proxy command
        assert session.run("echo logged in", limit=10).output == LOGGED_IN

    assert wait_until(lambda: is_gone(int(pid)), timeout=5)


def test_host_key_written_by_the_proxy_command_is_trusted(harness: SshHarness) -> None:
    """The host key is unknown until the ProxyCommand writes it to a known_hosts file, as FreeIPA's
    does. The 0.3 s delay makes the login fail if the tool reads that file too early."""
    verified_keys = harness.directory / "proven"
    global_known_hosts = harness.directory / "written"
    harness.known_hosts.rename(verified_keys)
    script = f'sleep 0.3; cp {verified_keys} {global_known_hosts}; exec "$0" -c "$1" %h %p'
    relay = f"{sys.executable} {shlex.quote(RELAY_SCRIPT)}"
    harness.configure(
        f"Host n3\n  GlobalKnownHostsFile {global_known_hosts}\n"
        f"  ProxyCommand sh -c '{script}' {relay}"
    )

    assert harness.run("n3").output == LOGGED_IN


def test_proxy_use_fdpass_is_supported(harness: SshHarness) -> None:
    proxy = f"  ProxyUseFdpass yes\n  ProxyCommand {sys.executable} -c"
    harness.configure(f"Host n3\n{proxy} {shlex.quote(FD_PASS_SCRIPT)} %h %p")
    assert harness.run("n3").output == LOGGED_IN

    harness.configure(f"Host n3\n{proxy} 1")  # `python -c 1` exits without passing a socket
    assert "no connection was passed" in login_error(harness, "n3")


def test_known_hosts_command_supplies_the_host_key(harness: SshHarness) -> None:
    """There is no known_hosts file. The tool must get the host key from the KnownHostsCommand,
    which is a grep in another file here."""
    key_database = harness.known_hosts.rename(harness.directory / "known")
    harness.configure(f"Host n3\n  KnownHostsCommand {program('grep')} -F %H {key_database}")
    assert harness.run("n3").output == LOGGED_IN
    assert not harness.known_hosts.exists()

    # The command now returns the key of another host. "Find out which" is the end of the error
    # message for a changed host key.
    key_database.write_text(known_hosts_line(harness.address(3), harness.sshd(1).host_key))
    assert login_error(harness, "n3").endswith("Find out which")

    # grep finds no key and fails, so the error quotes the command's arguments.
    key_database.write_text("")
    assert "grep', '-F', '[" in login_error(harness, "n3")


def test_hanging_proxy_command_is_killed_on_login_timeout(harness: SshHarness) -> None:
    pid_file = harness.directory / "pid"
    loop = 'trap "" TERM HUP; echo $$ >{}; while :; do sleep 1; done'
    harness.configure(f"Host n3\n  ProxyCommand sh -c '{loop.format(pid_file)}'")
    started_at = time.monotonic()

    with pytest.raises(SshError, match="SSH login failed: no response within 1 s"):
        harness.run("n3", login_s=1)

    assert time.monotonic() - started_at < 5
    assert is_gone(int(pid_file.read_text()))


def test_identity_files_are_tried_in_order_without_duplicates(harness: SshHarness) -> None:
    first_key = harness.key("first")
    second_key = harness.key("second", kind="ecdsa")
    harness.authorize(3, second_key)
    files = "".join(f"  IdentityFile {key}\n" for key in (first_key, first_key, second_key))
    harness.configure(f"Host n3\n{files}  IdentitiesOnly yes")
    assert harness.run("n3").output == LOGGED_IN

    harness.authorize(3)  # host 3 now accepts no key
    assert f"login refused: it refused {first_key}, {second_key}. Try" in login_error(harness, "n3")


def test_key_that_is_renewed_during_the_run_is_read_again(harness: SshHarness) -> None:
    """The key file is replaced after `harness.host` has loaded it, and the host accepts only the
    new key. This happens with tools that generate a new key for each certificate."""
    key = harness.key("short-lived")
    harness.configure(f"Host n3\n  IdentityFile {key}\n  IdentitiesOnly yes")
    host = harness.host("n3")
    key.unlink()
    harness.authorize(3, harness.key("short-lived"))

    assert run_on(host, "echo logged in").output == LOGGED_IN


def test_passphrase_is_prompted_once_for_all_hosts_and_jump_hosts(harness: SshHarness) -> None:
    encrypted_key = harness.key("locked", PASSPHRASE)
    answers = ["no", PASSPHRASE]  # the first attempt is wrong
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return answers.pop(0)

    for number in (1, 3):
        harness.authorize(number, encrypted_key)
    harness.configure(f"Host n3\n  ProxyJump n1\nHost *\n  IdentityFile {encrypted_key}")
    assert harness.run("n3", ask=ask).output == LOGGED_IN
    # One prompt got the wrong answer and one the right answer. The second host added none.
    assert len(prompts) == 2
    assert prompts[0] == f"passphrase for {encrypted_key}: "

    with pytest.raises(UsageError, match=f"{encrypted_key}: the passphrase is wrong"):
        harness.host("n3", ask=lambda prompt: "wrong")


def test_key_in_the_agent_needs_no_passphrase_and_only_its_public_file(
    harness: SshHarness,
) -> None:
    encrypted_key = harness.key("locked", PASSPHRASE)
    harness.authorize(3, encrypted_key)
    agent = harness.agent(encrypted_key, passphrase=PASSPHRASE)
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return "wrong"

    harness.configure(f"Host n3\n  IdentityFile {encrypted_key}\n  IdentitiesOnly yes")
    assert harness.run("n3", ask=ask, agent=agent).output == LOGGED_IN
    assert prompts == []

    # Without the agent, the passphrase is needed.
    with pytest.raises(UsageError, match="the passphrase is wrong"):
        harness.host("n3", ask=ask)

    # With the agent, the .pub file alone is enough.
    encrypted_key.unlink()
    assert harness.run("n3", agent=agent).output == LOGGED_IN


def test_agent_keys_do_not_exhaust_max_auth_tries_before_the_configured_key(
    harness: SshHarness,
) -> None:
    authorized_key = harness.key("mine")
    other_keys = [harness.key(f"other{number}") for number in range(4)]
    agent = harness.agent(*other_keys, authorized_key)
    harness.sshd(5, MaxAuthTries="3")
    harness.known_hosts.write_text(known_hosts_line(harness.address(5), harness.sshd(5).host_key))
    harness.authorize(5, authorized_key)
    harness.configure(f"Host n5\n  IdentityFile {authorized_key}.pub")
    assert harness.run("n5", agent=agent).output == LOGGED_IN

    # Without IdentityFile, the agent's four other keys come first and use up the three attempts.
    harness.configure()

    with pytest.raises(SshError, match="too many failures.*IdentitiesOnly yes"):
        harness.run("n5", agent=agent)


def test_only_the_configured_agent_is_used_and_it_is_never_forwarded(
    harness: SshHarness,
) -> None:
    agent_with_key = harness.agent(harness.ssh / KEY)
    empty_agent = harness.agent()
    harness.configure(
        f"Host n3\n  IdentityFile none\n  ForwardAgent yes\n  IdentityAgent {agent_with_key.socket}"
    )
    # `agent=` puts the agent without keys in SSH_AUTH_SOCK. The login still works, because
    # IdentityAgent takes precedence over that variable.
    assert harness.run("n3", agent=empty_agent).output == LOGGED_IN
    assert harness.run("n3", 'echo "<$SSH_AUTH_SOCK>"').output == "<>"

    harness.configure("Host n3\n  IdentityFile none\n  IdentityAgent none")

    with pytest.raises(SshError, match="login refused"):
        harness.run("n3", agent=agent_with_key)


def test_agent_signs_only_with_accepted_keys_and_may_refuse(harness: SshHarness) -> None:
    """The agent has three keys: the host rejects the first, the agent refuses to sign with the
    second, and the third works. The login must succeed without requesting a signature for the first
    key, because each signature may prompt the user."""
    unauthorized_key = harness.key("unknown")
    denied_key = harness.key("refuses")
    usable_key = harness.key("right")
    harness.authorize(3, denied_key, usable_key)
    agent = harness.agent()
    # This agent denies every confirmation prompt.
    agent.add(unauthorized_key, needs_confirmation=True)
    agent.add(denied_key, needs_confirmation=True)
    agent.add(usable_key)
    harness.configure("Host n3\n  IdentityFile none")
    assert harness.run("n3", agent=agent).output == LOGGED_IN
    prompt_log = agent.prompt_log.read_text()
    # The only prompt was for `denied_key`. No signature was requested for the unauthorized key.
    assert "refuses" in prompt_log
    assert prompt_log.count("Allow use") == 1


def test_key_type_that_the_host_rejects_is_skipped(harness: SshHarness) -> None:
    first_key = harness.key("first", kind="rsa")
    second_key = harness.key("second")
    sshd = harness.sshd(8, PubkeyAcceptedAlgorithms="ssh-ed25519")
    harness.known_hosts.write_text(known_hosts_line(harness.address(8), sshd.host_key))
    harness.authorize(8, first_key, second_key)
    harness.configure(f"Host n8\n  IdentityFile {first_key}\n  IdentityFile {second_key}")

    assert harness.run("n8").output == LOGGED_IN


@pytest.mark.parametrize(
    "location", ["beside the key", "in a file", "in a file, the key in an agent", "in an agent"]
)
def test_user_certificate_is_offered_with_its_key(harness: SshHarness, location: str) -> None:
    ca_key = harness.key("authority")
    key = harness.key("certified")
    sign_options = ["-s", str(ca_key), "-I", "me", "-n", getpass.getuser(), f"{key}.pub"]
    subprocess.run([program("ssh-keygen"), "-q", *sign_options], check=True)
    sshd = harness.sshd(6, TrustedUserCAKeys=str(harness.directory / "authorities"))
    (harness.directory / "authorities").write_text(Path(f"{ca_key}.pub").read_text())
    harness.known_hosts.write_text(known_hosts_line(harness.address(6), sshd.host_key))
    harness.authorize(6)  # no key is authorized, so only the certificate can log in

    certificate = key.with_name("certified-cert.pub")
    if location == "beside the key":
        ssh_settings = f"IdentityFile {key}"
    elif location == "in an agent":
        ssh_settings = f"IdentityAgent {harness.agent(key).socket}"
        certificate.unlink()
    elif location == "in a file":
        certificate = certificate.rename(harness.directory / "certificate")
        ssh_settings = f"IdentityFile {key}\n  CertificateFile {certificate}"
    elif location == "in a file, the key in an agent":
        certificate = certificate.rename(harness.directory / "certificate")
        ssh_settings = f"IdentityAgent {harness.agent(key).socket}\n  CertificateFile {certificate}"
        key.unlink()
    harness.configure(f"Host n6\n  {ssh_settings}")

    assert harness.run("n6").output == LOGGED_IN


@pytest.mark.parametrize("checking", ["accept-new", "no", "yes"])
def test_changed_host_key_is_rejected_regardless_of_strict_host_key_checking(
    harness: SshHarness, checking: str
) -> None:
    harness.configure(f"Host *\n  StrictHostKeyChecking {checking}")
    wrong_entry = known_hosts_line(harness.address(3), harness.sshd(1).host_key)
    harness.known_hosts.write_text(wrong_entry)

    assert f"does not match the one in {harness.known_hosts}, line 1" in login_error(harness, "n3")
    assert harness.known_hosts.read_text() == wrong_entry
    assert hosts_logged_into(harness) == []


def test_host_certificate_is_accepted_only_from_a_trusted_ca(harness: SshHarness) -> None:
    ca_key = harness.directory / "host_authority"
    key = harness.directory / "certified_host"
    ca_public_key = make_key(ca_key)
    make_key(key)
    address = harness.address(10)
    sign_options = ["-s", str(ca_key), "-I", "host 10", "-h", "-n", address, f"{key}.pub"]
    subprocess.run([program("ssh-keygen"), "-q", *sign_options], check=True)
    harness.sshd(10, HostKey=str(key), HostCertificate=f"{key}-cert.pub")
    harness.authorize(10, harness.ssh / KEY)
    harness.known_hosts.write_text(f"@cert-authority * {ca_public_key}\n")
    assert harness.run("n10").output == LOGGED_IN

    # Now the only trusted CA is an unrelated key, which did not sign the host's certificate.
    harness.known_hosts.write_text(f"@cert-authority * {harness.sshd(1).host_key}\n")
    assert "it is signed by an untrusted CA" in login_error(harness, "n10")


def test_known_host_key_type_is_negotiated(harness: SshHarness) -> None:
    rsa_key = harness.key("host_rsa", kind="rsa")
    ed25519_key = harness.directory / "7" / "ssh_host_ed25519_key"
    # The server has both keys, but known_hosts lists only the RSA key.
    harness.sshd(7, HostKey=f"{rsa_key}\nHostKey {ed25519_key}")
    public_key = " ".join(Path(f"{rsa_key}.pub").read_text().split()[:2])
    harness.known_hosts.write_text(known_hosts_line(harness.address(7), public_key))

    assert harness.run("n7").output == LOGGED_IN


@pytest.mark.parametrize("file_name", ["config", "else where"])
def test_printed_ssh_command_logs_in_like_the_tool(harness: SshHarness, file_name: str) -> None:
    """The SSH config is either the default file (`config=None`), or a file with a space in its
    name. In both cases, the `ssh` command that the tool prints (`host.typed()`) must log in too."""
    config = (harness.ssh / "config").rename(harness.ssh / file_name)
    options = SshOptions(config=None if file_name == "config" else config)
    host = harness.host("n3", options=options)
    assert run_on(host, "echo logged in").output == LOGGED_IN
    command = [*shlex.split(host.typed()), "-o", "BatchMode=yes", "echo logged in"]
    assert subprocess.run(command, capture_output=True, text=True).stdout == f"{LOGGED_IN}\n"


def test_suggested_command_makes_ssh_prompt_for_the_host_key(harness: SshHarness) -> None:
    """The command must prompt even if the SSH config disables prompts, as is usual for cron."""
    harness.configure("BatchMode yes\nStrictHostKeyChecking yes")
    harness.known_hosts.write_text("")
    suggested_command = login_error(harness, "n3").rpartition("then accept it: ")[2].strip("`")
    askpass = harness.directory / "person"
    askpass.write_text("#!/bin/sh\necho yes\n")
    askpass.chmod(0o700)
    env = {**os.environ, "SSH_ASKPASS": str(askpass), "SSH_ASKPASS_REQUIRE": "force"}
    subprocess.run(["sh", "-c", suggested_command], check=True, capture_output=True, env=env)

    assert harness.run("n3").output == LOGGED_IN


@pytest.mark.parametrize(
    ("setting", "unsupported_algorithm"),
    [
        ("Ciphers", "chacha20-poly1305@openssh.com"),
        ("MACs", "umac-128-etm@openssh.com"),
        ("KexAlgorithms", "sntrup761x25519-sha512@openssh.com"),
    ],
)
def test_missing_algorithm_is_reported_and_adding_it_fixes_the_login(
    tmp_path: Path, setting: str, unsupported_algorithm: str
) -> None:
    """For one setting, sshd offers only an algorithm that the tool lacks. The error suggests an
    algorithm to add, and the login works once sshd offers that one too."""
    with SshHarness(tmp_path) as harness:
        # These ciphers need a separate MAC, so that the MACs setting takes effect.
        settings = {"Ciphers": "aes128-cbc,aes256-ctr", setting: unsupported_algorithm}
        sshd = harness.sshd(1, **settings)
        harness.reset(1)
        message = login_error(harness, "n1")
        assert f"supports none of the {setting} offered by the server" in message
        assert "Try:" not in message

        config = sshd.authorized_keys.with_name("sshd_config")
        suggested_algorithm = message.partition("Add ")[2].split()[0]
        both_algorithms = f"{unsupported_algorithm},{suggested_algorithm}"
        config.write_text(config.read_text().replace(unsupported_algorithm, both_algorithms))
        sshd.stop()
        sshd.start()
        assert harness.run("n1").output == LOGGED_IN


def test_host_that_cannot_run_commands_is_reported_with_the_reason(harness: SshHarness) -> None:
    """The login succeeds, but sshd's ForceCommand interferes with the tool's commands. It drops
    their stdin, or exits without running them. The preflight must report what went wrong."""
    forced_script = harness.directory / "forced"
    sshd = harness.sshd(9, ForceCommand=f". {forced_script}")
    harness.known_hosts.write_text(known_hosts_line(harness.address(9), sshd.host_key))
    run_command = 'sh -c "$SSH_ORIGINAL_COMMAND"'
    # sshd runs each script in place of the tool's command. The first script runs that command
    # properly, so no error is expected.
    scripts_and_errors = (
        (f"{run_command} 2>&1", ""),
        (f"{run_command} < /dev/null", "over SSH: the host does not forward stdin. Check"),
        (
            "echo not available. >&2; exit 1",
            "exited with code 1, and printed: not available. Check",
        ),
        ("echo Welcome", "exited with code 0, and printed: Welcome. Check"),
    )

    for script, expected_error in scripts_and_errors:
        forced_script.write_text(f"{script}\n")
        host = Host(harness.host("n9"), stop_command="true", start_command="true")
        problems = host.preflight(jvm=None).problems
        expected_codes = ["ssh-commands-fail"] if expected_error else []
        assert [problem.code for problem in problems] == expected_codes
        assert expected_error in "".join(map(str, problems))


def test_command_that_prints_4_mib_on_each_stream_does_not_deadlock(harness: SshHarness) -> None:
    noisy_command = "head -c 4194304 /dev/zero | tr '\\0' x | tee /dev/stderr"
    assert harness.run("n3", f"{noisy_command}; exit 7").status == 7


def test_server_that_requires_two_keys_is_reported_as_accepting_one(tmp_path: Path) -> None:
    with SshHarness(tmp_path) as harness:
        harness.sshd(1, AuthenticationMethods="publickey,publickey")
        harness.reset(1)
        with pytest.raises(SshError, match=f"it accepted .*{KEY}, but .* allows publickey"):
            harness.run("n1")


def test_result_of_a_command_outlasts_the_channel_timeout_of_sshd(tmp_path: Path) -> None:
    with SshHarness(tmp_path) as harness:
        try:
            harness.sshd(1, ChannelTimeout="session:*=1s")
        except LabError:
            pytest.skip("ChannelTimeout needs OpenSSH 9.2")
        harness.reset(1)
        command = {"--after-start": "sleep 4; echo broken; exit 7"}
        with closing(Host(harness.host("n1"), "stop", "start", while_stopped=command)) as host:
            host._node.privileges.is_root = True  # needs no sudo
            result = host.run_while_stopped("--after-start", limit=30)

    assert (result.status, result.answer) == (7, "broken")
    assert result.seconds > 5  # it was found by the second poll


@pytest.mark.parametrize(
    ("settings", "client_settings", "algorithm"),
    [
        pytest.param({"Compression": "no"}, "", "none", id="server without compression"),
        pytest.param({}, "Host n1\n  ProxyJump n2", "zlib@openssh.com", id="jump host"),
        pytest.param({"RekeyLimit": "16K"}, "", "zlib@openssh.com", id="server's key exchanges"),
    ],
)
def test_commands_are_compressed_if_the_server_allows_it(
    tmp_path: Path, settings: dict[str, str], client_settings: str, algorithm: str
) -> None:
    text = os.urandom(25_000).hex()
    with SshHarness(tmp_path) as harness:
        harness.sshd(1, **settings)
        harness.reset(1, 2)
        harness.configure(client_settings)
        with closing(harness.host("n1").connect()) as session:
            for _ in range(3):
                assert session.run("cat", limit=10, script=text).answer == text
            session.transport.renegotiate_keys()
            assert session.run("cat", limit=10, script=text).answer == text
            assert session.transport.local_compression == algorithm


def test_tunnel_is_not_compressed(harness: SshHarness) -> None:
    with closing(Tunnel(harness.host("n1")).log_in().result(10)) as session:
        assert session.transport.remote_compression == "none"
