"""Resolving a host's SSH settings with `ssh -G`, or with a fallback parser if ssh is missing."""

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

ACCOUNT = pwd.getpwuid(os.getuid())  # ssh uses the passwd entry, not $HOME or $USER
needs_ssh = pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh")


class Home:
    """A home directory with an SSH configuration, on a machine with or without `ssh`."""

    def __init__(self, directory: Path, has_ssh: bool = True) -> None:
        self.directory = directory
        self.ssh_directory = directory / ".ssh"
        self.ssh_directory.mkdir()
        self.has_ssh = has_ssh
        self._environ = {"HOME": str(directory), "KEYS": "/keys", "SSH_AUTH_SOCK": "/agent"}
        if not has_ssh:
            self._environ["PATH"] = "/nowhere"
        self.write("")  # without this file, /etc/ssh/ssh_config would apply

    def write(self, config_text: str, name: str = "config") -> Path:
        path = self.ssh_directory / name
        path.write_text(config_text)
        path.chmod(0o600)
        return path

    def config(self, options: SshOptions | None = None, **variables: str) -> SshConfig:
        return SshConfig(self._environ | variables, options)

    def resolve(
        self, config_text: str, name: str = "n1", options: SshOptions | None = None
    ) -> Target:
        self.write(config_text)
        return self.config(options).host(name)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path)


@pytest.fixture(params=[pytest.param(True, marks=needs_ssh), False], ids=["ssh", "no ssh"])
def home_with_and_without_ssh(request: pytest.FixtureRequest, tmp_path: Path) -> Home:
    """Run the test twice: with `ssh -G`, and with the fallback parser."""
    return Home(tmp_path, request.param)


def test_unconfigured_host_gets_the_defaults(home_with_and_without_ssh: Home) -> None:
    """The fixture sets SSH_AUTH_SOCK=/agent. `ACCOUNT` is the user who runs the tests."""
    target = home_with_and_without_ssh.config().host("n1")
    assert target.address == "n1"
    assert target.port == 22
    assert target.user == ACCOUNT.pw_name
    assert target.via == ()
    assert target.proxy_command == ""
    assert target.agent == "/agent"

    ssh_directory = home_with_and_without_ssh.ssh_directory
    default_keys = {ssh_directory / name for name in ("id_rsa", "id_ecdsa", "id_ed25519")}
    assert default_keys <= set(target.keys)
    assert target.known_hosts == (ssh_directory / "known_hosts", ssh_directory / "known_hosts2")
    assert target.methods == {"publickey", "password", "keyboard-interactive"}
    assert not target.names_keys
    assert not target.adds_unknown
    assert not target.identities_only


def test_user_variable_is_the_default_login_name(home: Home) -> None:
    # A name with shell metacharacters is ignored, because it could reach a shell.
    for variable_value, user in (("kafka", "kafka"), ("kafka;x", ACCOUNT.pw_name)):
        config = SshConfig({"HOME": str(home.directory), "USER": variable_value})
        assert config.host("n1").user == user
    assert home.config(LOGNAME="kafka").host("n1").user == "kafka"  # cron sets no USER
    # ssh needs no -l option if USER is the account's own name.
    assert "-l" not in home.config(USER=ACCOUNT.pw_name).host("n1").options

    # A User line in the SSH configuration takes precedence over the variable.
    home.write("Host n1\n User ops")
    assert SshConfig({"HOME": str(home.directory), "USER": "kafka"}).host("n1").user == "ops"


def test_uid_without_an_account_uses_the_user_variable(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Containers often use a uid without a passwd entry, and ssh then refuses to run."""
    monkeypatch.setattr(os, "getuid", lambda: 1_000_680_000)
    monkeypatch.setattr(
        "kafka_rolling_restart.hosts.ssh.config.SYSTEM_CONFIG", home.ssh_directory / "none"
    )
    with pytest.raises(UsageError, match="uid 1000680000 has no user name: set USER"):
        home.config().host("n1")
    home.write("UserKnownHostsFile /known")
    for variable, user in (("LOGNAME", "cron"), ("USER", "kafka")):
        monkeypatch.setenv(variable, user)  # paramiko reads the real environment
        target = home.config(**{variable: user}).host("n1")
        assert target.user == user
        assert target.known_hosts == (Path("/known"),)


def test_a_proxy_command_is_run_by_the_shell_of_the_user(home: Home) -> None:
    assert home.config(SHELL="/bin/zsh").shell == "/bin/zsh"
    assert home.config().shell == "/bin/sh"


def test_ssh_config_options_are_honoured(home_with_and_without_ssh: Home) -> None:
    target = home_with_and_without_ssh.resolve(
        "Host n1\n HostName real\n Port 7\n User you\n IdentityFile /one/%r@%h\n"
        " IdentityFile /two\n IdentitiesOnly yes\n IdentityAgent none\n HashKnownHosts yes\n"
        " StrictHostKeyChecking accept-new\n UserKnownHostsFile /one /two\n"
        " PasswordAuthentication no\n HostKeyAlias alias\n ConnectTimeout 5\n AddressFamily inet\n"
        "Host *\n Port 8"
    )

    assert target.address == "real"
    assert target.port == 7
    assert target.user == "you"
    assert target.keys == (Path("/one/you@real"), Path("/two"))
    assert target.names_keys
    assert target.identities_only
    assert target.agent == ""
    assert target.hashes_names
    assert target.adds_unknown
    assert target.known_hosts == (Path("/one"), Path("/two"))
    assert target.methods == {"publickey", "keyboard-interactive"}
    assert target.family == socket.AF_INET
    assert target.known_as == ("alias",)
    # The whole login may take 25 s longer than ConnectTimeout.
    assert target.timeouts == Timeouts(connect=5, login=30)


def test_preferred_authentications_limits_the_methods(home_with_and_without_ssh: Home) -> None:
    target = home_with_and_without_ssh.resolve("PreferredAuthentications gssapi-with-mic,publickey")
    assert target.methods == {"publickey"}


def test_the_agent_may_be_named_by_a_variable(home_with_and_without_ssh: Home) -> None:
    home_with_and_without_ssh.write("IdentityAgent $OTHER_AGENT")
    assert home_with_and_without_ssh.config(OTHER_AGENT="/other").host("n1").agent == "/other"


def test_command_line_overrides_the_ssh_config(home_with_and_without_ssh: Home) -> None:
    options = SshOptions(user="admin", port=9, timeout=120)
    target = home_with_and_without_ssh.resolve(
        "Port 7\nUser you\nConnectTimeout 5", options=options
    )
    assert target.user == "admin"
    assert target.port == 9
    assert target.timeouts == Timeouts(connect=120, login=120, session=120)

    # A configuration file given on the command line replaces the default file.
    other_options = SshOptions(config=home_with_and_without_ssh.write("Port 8", name="other"))
    assert home_with_and_without_ssh.config(other_options).host("n1").port == 8


def test_missing_ssh_binary_gets_a_warning_and_a_fallback(home_with_and_without_ssh: Home) -> None:
    codes: list[str] = []
    hosts = home_with_and_without_ssh.config().hosts(
        {1: "n1", 2: "n2"}, lambda _text, code: codes.append(code)
    )

    assert [hosts[node_id].address for node_id in (1, 2)] == ["n1", "n2"]
    assert codes == ([] if home_with_and_without_ssh.has_ssh else ["ssh-config-unsupported"])


@needs_ssh
def test_paths_that_ssh_leaves_unexpanded_are_expanded(home: Home) -> None:
    """The tool expands the variables and tokens that remain in the output of `ssh -G`.

    The fixture sets KEYS=/keys. %n is the host name, n1. %% is a percent sign. %j is the jump host,
    which is empty here.
    """
    (home.directory / "revoked").touch()
    target = home.resolve(
        'IdentityFile "${KEYS}/a b"\nIdentityFile none\nCertificateFile ~/%n-%%%j\n'
        'UserKnownHostsFile /one "/two three" /four%%\nRevokedHostKeys ~/revoked'
    )

    assert target.keys == (Path("/keys/a b"),)
    assert target.certificates == (home.directory / "n1-%",)
    assert target.known_hosts == (Path("/one"), Path("/two three"), Path("/four%"))
    assert target.revoked_keys == home.directory / "revoked"


@needs_ssh
def test_paths_are_not_expanded_twice(home: Home) -> None:
    """In the configuration, "%%" stands for "%". A second expansion would fail on the token "%b".

    OpenSSH 9.6 expands this path, and OpenSSH 9.2 does not. The test accepts both results.
    """
    assert str(home.resolve("RevokedHostKeys /a%%b").revoked_keys) in ("/a%b", "/a%%b")


@needs_ssh
def test_identity_file_expands_the_connection_hash_token(home: Home) -> None:
    """%C is a SHA-1 hash that covers the user name, so two users get different paths."""
    keys = {
        home.resolve(f"Host n1\n User {user}\n IdentityFile /keys/%C\nControlPath none").keys
        for user in ("you", "me")
    }
    assert len(keys) == 2
    for key_files in keys:
        assert re.fullmatch("/keys/[0-9a-f]{40}", str(key_files[0]))


@needs_ssh
@pytest.mark.parametrize(
    ("config_text", "expected_message"),
    [
        pytest.param(
            "Match hots n1", "Unsupported Match attribute hots; ", id="misspelled attribute"
        ),
        pytest.param("IdentityFile %Q", "%Q in '%Q' has no value here ", id="unknown token"),
        pytest.param(
            "IdentityFile ${NOT}/x", "${NOT} in '${NOT}/x' has no value here ", id="unset variable"
        ),
        pytest.param("ProxyJump a:b", "config line 1: Invalid ProxyJump ", id="invalid jump host"),
        pytest.param(
            "Host n1\n ProxyJump n2\nHost n2\n ProxyJump n1",
            "forms a loop: n1 via n2 via n1 ",
            id="loop of jump hosts",
        ),
    ],
)
def test_invalid_ssh_config_is_reported_in_one_line(
    home: Home, config_text, expected_message
) -> None:
    with pytest.raises(UsageError) as raised:
        home.resolve(config_text)

    assert expected_message in f"{raised.value} "
    assert "\n" not in str(raised.value)
    assert raised.value.code == "ssh-config-invalid"


@pytest.mark.parametrize("config_text", ["Port x", "ProxyJump a:b"])
def test_invalid_port_is_a_configuration_error(
    home_with_and_without_ssh: Home, config_text: str
) -> None:
    with pytest.raises(UsageError, match="SSH configuration, for n1: ") as raised:
        home_with_and_without_ssh.resolve(config_text)
    assert raised.value.code == "ssh-config-invalid"


def test_non_utf_8_comment_is_tolerated(home_with_and_without_ssh: Home) -> None:
    home_with_and_without_ssh.write("").write_bytes("# f\u00fcr alle\nPort 7\n".encode("latin-1"))
    assert home_with_and_without_ssh.config().host("n1").port == 7


@needs_ssh
def test_each_host_is_resolved_once_per_run(home: Home) -> None:
    """ssh runs the `Match exec` command on every lookup, which logs the host's name."""
    lookup_log = home.directory / "count"
    home.write(f'Match exec "echo %n >>{lookup_log}"\nHost n1 n2\n ProxyJump n3')
    config = home.config()
    config.hosts({1: "n1", 2: "n2", 3: "n3", 4: "n1"}, lambda _text, code: None)

    assert config.host("n1").via
    assert sorted(lookup_log.read_text().split()) == ["n1", "n2", "n3"]


@needs_ssh
def test_jump_hosts_use_their_own_config_and_not_the_command_line(home: Home) -> None:
    config_text = (
        "Host n1\n ProxyJump a,you@[fd00::1]:7\nHost a\n ProxyCommand nc %h %p %r %n\n Port 5\n "
        "HostName a.example\n User me\n"
    )
    target = home.resolve(config_text, options=SshOptions(user="admin", port=9))
    first_jump, second_jump = target.via

    assert target.user == "admin"
    assert target.port == 9
    assert target.proxy_command == ""
    assert first_jump.user == "me"
    assert first_jump.port == 5
    assert first_jump.proxy_command == "nc a.example 5 me a"
    assert second_jump.user == "you"
    assert second_jump.address == "fd00::1"
    assert second_jump.port == 7


@needs_ssh
def test_numeric_jump_host_needs_a_host_name(home: Home) -> None:
    """The resolver would interpret the name "5" as the address 0.0.0.5."""
    with pytest.raises(
        UsageError, match="'5' is not a valid host: it would be interpreted as the address"
    ):
        home.resolve("Host n1\n ProxyJump 5")
    config_text = "Host n1\n ProxyJump 5\nHost 5\n HostName a.example"
    assert [jump_host.address for jump_host in home.resolve(config_text).via] == ["a.example"]


@needs_ssh
@pytest.mark.parametrize(
    ("config_text", "expected_jump_hosts", "expected_command"),
    [
        pytest.param("ProxyCommand nc\nProxyJump none", [], "nc", id="ProxyCommand comes first"),
        pytest.param(
            "ProxyCommand none\nProxyJump a", [], "", id="ProxyCommand none disables ProxyJump"
        ),
        pytest.param(
            "Host n1\n ProxyJump b\nHost b\n ProxyJump a",
            ["a", "b"],
            "",
            id="ProxyJump of the first jump host applies",
        ),
        pytest.param(
            "Host n1\n ProxyJump a,b\nHost b\n ProxyJump c",
            ["a", "b"],
            "",
            id="ProxyJump of the second jump host is ignored",
        ),
    ],
)
def test_only_the_first_jump_host_uses_its_own_proxy_settings(
    home: Home, config_text, expected_jump_hosts, expected_command
) -> None:
    target = home.resolve(config_text)
    assert [jump_host.name for jump_host in target.via] == expected_jump_hosts
    assert target.proxy_command == expected_command


def test_known_hosts_names_come_from_the_address_and_port() -> None:
    assert Target("n1", address="real", port=22, user="me").known_as == ("real",)
    assert Target("n1", address="n1", port=7, user="me").known_as == ("[n1]:7", "n1")


def test_manual_ssh_command_is_quoted_and_has_the_same_options(home: Home) -> None:
    config_file = home.write("", name="my config; touch x")
    account_home = ACCOUNT.pw_dir
    target = SshConfig(
        {"HOME": account_home}, SshOptions(config=config_file, user="admin", port=9)
    ).host("n1")

    assert target.typed() == f"ssh -F '{config_file}' -l admin -p 9 n1"
    assert SshConfig({"HOME": account_home}).host("n1").typed(terminal=True) == "ssh -t n1"


@needs_ssh
def test_manual_ssh_command_names_the_files_of_an_overridden_home(home: Home) -> None:
    """Some cron jobs override $HOME. The tool honours that variable, but ssh ignores it.

    The ssh command that the tool shows to the operator must therefore name the files explicitly.
    """
    home.write("", name="id_rsa")
    target = home.resolve("Port 7\nUser you")
    argv = shlex.split(target.typed())
    assert argv[:5] == [
        "ssh",
        "-F",
        str(home.ssh_directory / "config"),
        "-i",
        str(home.ssh_directory / "id_rsa"),
    ]

    effective_config = subprocess.run(
        [argv[0], "-G", *argv[1:]], capture_output=True, text=True
    ).stdout
    for line in ("port 7", "user you", f"userknownhostsfile {home.ssh_directory / 'known_hosts'}"):
        assert line in effective_config.splitlines()


@needs_ssh
def test_file_in_an_overridden_home_is_used_if_it_exists(home: Home) -> None:
    """$HOME differs from the home directory in the passwd entry. ssh expands ~ to the passwd home.

    For each path under the passwd home, the tool looks for the same file under $HOME. It uses that
    file if it exists. Otherwise, it keeps the original path.
    """
    existing_file = home.write("", name="there")
    account_ssh = Path(ACCOUNT.pw_dir, ".ssh")
    target = home.resolve(f"UserKnownHostsFile {account_ssh}/there {account_ssh}/missing")

    assert target.known_hosts == (existing_file, account_ssh / "missing")


def test_manual_ssh_command_omits_the_files_of_the_default_home(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The passwd entry is patched to agree with $HOME, so ssh finds the files without options."""
    account = pwd.struct_passwd((*ACCOUNT[:5], str(home.directory), ACCOUNT.pw_shell))
    monkeypatch.setattr(pwd, "getpwuid", lambda _uid: account)
    assert home.config().host("n1").typed() == "ssh n1"


def test_overridden_home_without_ssh_files_is_ignored(tmp_path: Path) -> None:
    """$HOME is an empty directory, so the home in the passwd entry (`ACCOUNT`) is used."""
    target = SshConfig({"HOME": str(tmp_path)}).host("n1")
    assert target.typed() == "ssh n1"  # the command shown to the operator needs no options
    assert target.known_hosts[0] == Path(ACCOUNT.pw_dir, ".ssh/known_hosts")


def test_symlink_to_the_default_home_is_not_treated_as_an_override(tmp_path: Path) -> None:
    """$HOME is a symlink to the home directory in the passwd entry, so ssh needs no options.

    For a different home directory, the tool would add -F. That option makes ssh skip
    /etc/ssh/ssh_config.
    """
    link = tmp_path / "home"
    link.symlink_to(ACCOUNT.pw_dir)
    assert SshConfig({"HOME": str(link)}).host("n1").typed() == "ssh n1"


def test_invalid_host_name_never_reaches_a_shell(home: Home) -> None:
    """If ssh were given the name, the `Match exec` command would create a file."""
    for name in ("-oProxyCommand=x", "a;b", "a b", "a\x1bb", "$(x)", "", "a\n", "`x`"):
        with pytest.raises(UsageError, match="is not a host name"):
            home.resolve(f"Match exec 'touch {home.directory}/%n'\n Port 1", name)
        with pytest.raises(UsageError, match="is not a host name"):
            SshOptions(template="{host}").name(name, broker_id=1)
        assert list(home.directory.iterdir()) == [home.ssh_directory], name
    # A valid name is accepted.
    assert SshOptions(template="{host}.x-{id}").name("n1", broker_id=7) == "n1.x-7"
