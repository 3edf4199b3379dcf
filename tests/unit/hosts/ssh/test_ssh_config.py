"""How a host is reached, as `ssh -G` says it; with a reader of our own where there is no ssh."""

import os
import pwd
import re
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.hosts.ssh.config import SshConfig, SshOptions, Target, Timeouts

ACCOUNT = pwd.getpwuid(os.getuid())  # ssh looks there, and not at $HOME or $USER
needs_ssh = pytest.mark.skipif(not shutil.which("ssh"), reason="asks ssh")


class Home:
    """A home folder with an SSH configuration, on a machine with or without `ssh`."""

    def __init__(self, folder: Path, has_ssh: bool = True) -> None:
        self.folder = folder
        self.ssh = folder / ".ssh"
        self.ssh.mkdir()
        self.has_ssh = has_ssh
        self._environ = {"HOME": str(folder), "KEYS": "/keys", "SSH_AUTH_SOCK": "/agent"}
        if not has_ssh:
            self._environ["PATH"] = "/nowhere"
        self.write("")  # or else /etc/ssh/ssh_config counts

    def write(self, text: str, name: str = "config") -> Path:
        path = self.ssh / name
        path.write_text(text)
        path.chmod(0o600)
        return path

    def config(self, options: SshOptions | None = None, **variables: str) -> SshConfig:
        return SshConfig(self._environ | variables, options)

    def host(self, text: str, name: str = "n1", options: SshOptions | None = None) -> Target:
        self.write(text)
        return self.config(options).host(name)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path)


@pytest.fixture(params=[pytest.param(True, marks=needs_ssh), False], ids=["ssh", "no ssh"])
def either(request: pytest.FixtureRequest, tmp_path: Path) -> Home:
    """A home that is read by ssh, and one where there is none."""
    return Home(tmp_path, request.param)


def test_unconfigured_host_gets_the_defaults(either: Home) -> None:
    target = either.config().host("n1")
    assert (target.address, target.port, target.user) == ("n1", 22, ACCOUNT.pw_name)
    assert (target.via, target.proxy_command, target.agent) == ((), "", "/agent")
    assert {either.ssh / name for name in ("id_rsa", "id_ecdsa", "id_ed25519")} <= set(target.keys)
    assert target.known_hosts == (either.ssh / "known_hosts", either.ssh / "known_hosts2")
    assert target.methods == {"publickey", "password", "keyboard-interactive"}
    assert not target.names_keys and not target.adds_unknown and not target.identities_only


def test_user_variable_is_the_default_login_name(home: Home) -> None:
    for login, user in (("kafka", "kafka"), ("kafka;x", ACCOUNT.pw_name)):  # no shell may see it
        config = SshConfig({"HOME": str(home.folder), "USER": login})
        assert config.host("n1").user == user
    assert home.config(LOGNAME="kafka").host("n1").user == "kafka"  # cron sets no USER
    assert "-l" not in home.config(USER=ACCOUNT.pw_name).host("n1").options
    home.write("Host n1\n User ops")
    assert SshConfig({"HOME": str(home.folder), "USER": "kafka"}).host("n1").user == "ops"


def test_uid_without_an_account_uses_the_user_variable(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in a container. ssh refuses to run there."""
    monkeypatch.setattr(os, "getuid", lambda: 1_000_680_000)
    monkeypatch.setattr("kafka_rolling_restart.hosts.ssh.config.SYSTEM_CONFIG", home.ssh / "none")
    with pytest.raises(UsageError, match="uid 1000680000 has no user name: set USER"):
        home.config().host("n1")
    home.write("UserKnownHostsFile /known")
    for variable, user in (("LOGNAME", "cron"), ("USER", "kafka")):
        monkeypatch.setenv(variable, user)  # paramiko looks there
        target = home.config(**{variable: user}).host("n1")
        assert (target.user, target.known_hosts) == (user, (Path("/known"),))


def test_a_proxy_command_is_run_by_the_shell_of_the_user(home: Home) -> None:
    assert (home.config(SHELL="/bin/zsh").shell, home.config().shell) == ("/bin/zsh", "/bin/sh")


def test_ssh_config_options_are_honoured(either: Home) -> None:
    target = either.host(
        "Host n1\n HostName real\n Port 7\n User you\n IdentityFile /one/%r@%h\n"
        " IdentityFile /two\n IdentitiesOnly yes\n IdentityAgent none\n HashKnownHosts yes\n"
        " StrictHostKeyChecking accept-new\n UserKnownHostsFile /one /two\n"
        " PasswordAuthentication no\n HostKeyAlias alias\n ConnectTimeout 5\n AddressFamily inet\n"
        "Host *\n Port 8"
    )
    assert (target.address, target.port, target.user) == ("real", 7, "you")
    assert target.keys == (Path("/one/you@real"), Path("/two")) and target.names_keys
    assert target.identities_only and target.agent == "" and target.hashes_names
    assert target.adds_unknown and target.known_hosts == (Path("/one"), Path("/two"))
    assert target.methods == {"publickey", "keyboard-interactive"}
    assert target.family == socket.AF_INET
    assert target.known_as == ("alias",) and target.timeouts == Timeouts(connect=5, login=30)


def test_preferred_authentications_limits_the_methods(either: Home) -> None:
    target = either.host("PreferredAuthentications gssapi-with-mic,publickey")
    assert target.methods == {"publickey"}


def test_the_agent_may_be_named_by_a_variable(either: Home) -> None:
    either.write("IdentityAgent $OTHER_AGENT")
    assert either.config(OTHER_AGENT="/other").host("n1").agent == "/other"


def test_command_line_overrides_the_ssh_config(either: Home) -> None:
    options = SshOptions(user="admin", port=9, timeout=120)
    target = either.host("Port 7\nUser you\nConnectTimeout 5", options=options)
    assert (target.user, target.port, target.timeouts) == ("admin", 9, Timeouts(120, 120, 120))
    other = SshOptions(config=either.write("Port 8", "other"))
    assert either.config(other).host("n1").port == 8


def test_missing_ssh_binary_gets_a_warning_and_a_fallback(either: Home) -> None:
    codes: list[str] = []
    hosts = either.config().hosts({1: "n1", 2: "n2"}, lambda _text, code: codes.append(code))
    assert [hosts[one].address for one in (1, 2)] == ["n1", "n2"]
    assert codes == ([] if either.has_ssh else ["ssh-config-unsupported"])


@needs_ssh
def test_paths_that_ssh_leaves_unexpanded_are_expanded(home: Home) -> None:
    (home.folder / "revoked").touch()
    target = home.host(
        'IdentityFile "${KEYS}/a b"\nIdentityFile none\nCertificateFile ~/%n-%%%j\n'
        'UserKnownHostsFile /one "/two three" /four%%\nRevokedHostKeys ~/revoked'
    )
    assert target.keys == (Path("/keys/a b"),)
    assert target.certificates == (home.folder / "n1-%",)
    assert target.known_hosts == (Path("/one"), Path("/two three"), Path("/four%"))
    assert target.revoked_keys == home.folder / "revoked"


@needs_ssh
def test_paths_are_not_expanded_twice(home: Home) -> None:
    """OpenSSH 9.6 expands the file of RevokedHostKeys; 9.2 takes it as it is written."""
    assert str(home.host("RevokedHostKeys /a%%b").revoked_keys) in ("/a%b", "/a%%b")


@needs_ssh
def test_identity_file_expands_the_connection_hash_token(home: Home) -> None:
    keys = {
        home.host(f"Host n1\n User {user}\n IdentityFile /keys/%C\nControlPath none").keys
        for user in ("you", "me")
    }
    assert len(keys) == 2 and all(re.fullmatch("/keys/[0-9a-f]{40}", str(one[0])) for one in keys)


@needs_ssh
def test_invalid_ssh_config_is_reported_in_one_line(home: Home) -> None:
    circle = "Host n1\n ProxyJump n2\nHost n2\n ProxyJump n1"
    for text, said in {
        "Match hots n1": "Unsupported Match attribute hots; ",
        "IdentityFile %Q": "%Q in '%Q' has no value here ",
        "IdentityFile ${NOT}/x": "${NOT} in '${NOT}/x' has no value here ",
        "ProxyJump a:b": "config line 1: Invalid ProxyJump ",
        circle: "forms a loop: n1 via n2 via n1 ",
    }.items():
        with pytest.raises(UsageError) as raised:
            home.host(text)
        assert said in f"{raised.value} " and "\n" not in str(raised.value)
        assert raised.value.code == "ssh-config-invalid"


@pytest.mark.parametrize("text", ["Port x", "ProxyJump a:b"])
def test_invalid_port_is_a_configuration_error(either: Home, text: str) -> None:
    with pytest.raises(UsageError, match="SSH configuration, for n1: ") as raised:
        either.host(text)
    assert raised.value.code == "ssh-config-invalid"


def test_non_utf_8_comment_is_tolerated(either: Home) -> None:
    either.write("").write_bytes("# f\u00fcr alle\nPort 7\n".encode("latin-1"))
    assert either.config().host("n1").port == 7


@needs_ssh
def test_each_host_is_resolved_once_per_run(home: Home) -> None:
    count = home.folder / "count"
    home.write(f'Match exec "echo %n >>{count}"\nHost n1 n2\n ProxyJump n3')
    config = home.config()
    config.hosts({1: "n1", 2: "n2", 3: "n3", 4: "n1"}, lambda _text, code: None)
    assert config.host("n1").via
    assert sorted(count.read_text().split()) == ["n1", "n2", "n3"]


@needs_ssh
def test_jump_hosts_use_their_own_config_and_not_the_command_line(home: Home) -> None:
    text = (
        "Host n1\n ProxyJump a,you@[fd00::1]:7\nHost a\n ProxyCommand nc %h %p %r %n\n Port 5\n "
        "HostName a.example\n User me\n"
    )
    target = home.host(text, options=SshOptions(user="admin", port=9))
    first, second = target.via
    assert (target.user, target.port, target.proxy_command) == ("admin", 9, "")
    assert (first.user, first.port, first.proxy_command) == ("me", 5, "nc a.example 5 me a")
    assert (second.user, second.address, second.port) == ("you", "fd00::1", 7)


@needs_ssh
def test_numeric_jump_host_needs_a_host_name(home: Home) -> None:
    """The system would take 5 for 0.0.0.5."""
    with pytest.raises(
        UsageError, match="'5' is not a valid host: it would be interpreted as the address"
    ):
        home.host("Host n1\n ProxyJump 5")
    hop = "Host n1\n ProxyJump 5\nHost 5\n HostName a.example"
    assert [one.address for one in home.host(hop).via] == ["a.example"]


@needs_ssh
def test_only_the_first_jump_host_uses_its_own_proxy_settings(home: Home) -> None:
    for text, hops, command in (
        ("ProxyCommand nc\nProxyJump none", [], "nc"),
        ("ProxyCommand none\nProxyJump a", [], ""),
        ("Host n1\n ProxyJump b\nHost b\n ProxyJump a", ["a", "b"], ""),
        ("Host n1\n ProxyJump a,b\nHost b\n ProxyJump c", ["a", "b"], ""),
    ):
        target = home.host(text)
        assert ([hop.name for hop in target.via], target.proxy_command) == (hops, command), text


def test_known_hosts_names_come_from_the_address_and_port() -> None:
    assert Target("n1", "real", 22, "me").known_as == ("real",)
    assert Target("n1", "n1", 7, "me").known_as == ("[n1]:7", "n1")


def test_manual_ssh_command_is_quoted_and_has_the_same_options(home: Home) -> None:
    odd = home.write("", "my config; touch x")
    own = ACCOUNT.pw_dir
    target = SshConfig({"HOME": own}, SshOptions(config=odd, user="admin", port=9)).host("n1")
    assert target.typed() == f"ssh -F '{odd}' -l admin -p 9 n1"
    assert SshConfig({"HOME": own}).host("n1").typed(terminal=True) == "ssh -t n1"


@needs_ssh
def test_manual_ssh_command_names_the_files_of_an_overridden_home(home: Home) -> None:
    """ssh does not look at $HOME, which some crons set."""
    home.write("", "id_rsa")
    target = home.host("Port 7\nUser you")
    words = shlex.split(target.typed())
    assert words[:5] == ["ssh", "-F", str(home.ssh / "config"), "-i", str(home.ssh / "id_rsa")]
    told = subprocess.run([words[0], "-G", *words[1:]], capture_output=True, text=True).stdout
    for line in ("port 7", "user you", f"userknownhostsfile {home.ssh / 'known_hosts'}"):
        assert line in told.splitlines()


@needs_ssh
def test_file_in_an_overridden_home_is_used_if_it_exists(home: Home) -> None:
    """ssh replaces ~ by the home folder of the account."""
    there, own = home.write("", "there"), Path(ACCOUNT.pw_dir, ".ssh")
    target = home.host(f"UserKnownHostsFile {own}/there {own}/missing")
    assert target.known_hosts == (there, own / "missing")


def test_manual_ssh_command_omits_the_files_of_the_default_home(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    account = pwd.struct_passwd((*ACCOUNT[:5], str(home.folder), ACCOUNT.pw_shell))
    monkeypatch.setattr(pwd, "getpwuid", lambda _uid: account)
    assert home.config().host("n1").typed() == "ssh n1"


def test_overridden_home_without_ssh_files_is_ignored(tmp_path: Path) -> None:
    link = tmp_path / "home"  # to the same home: else /etc/ssh/ssh_config would not count
    link.symlink_to(ACCOUNT.pw_dir)
    for home in (tmp_path, link):
        target = SshConfig({"HOME": str(home)}).host("n1")
        assert target.typed() == "ssh n1"
        assert home == link or target.known_hosts[0] == Path(ACCOUNT.pw_dir, ".ssh/known_hosts")


def test_invalid_host_name_never_reaches_a_shell(home: Home) -> None:
    for name in ("-oProxyCommand=x", "a;b", "a b", "a\x1bb", "$(x)", "", "a\n", "`x`"):
        with pytest.raises(UsageError, match="is not a host name"):
            home.host(f"Match exec 'touch {home.folder}/%n'\n Port 1", name)
        with pytest.raises(UsageError, match="is not a host name"):
            SshOptions(template="{host}").name(name, 1)
        assert list(home.folder.iterdir()) == [home.ssh], name
    assert SshOptions(template="{host}.x-{id}").name("n1", 7) == "n1.x-7"
