"""Deciding from `sudo -ll` whether sudo needs a password. The listings are from sudo 1.9.13."""

import pytest

from kafka_rolling_restart.hosts.sudo import asks_for_password

LISTING_HEADER = (
    "Matching Defaults entries for me on n1:\n    env_reset, secure_path=/usr/bin{}\n\nUser me "
    "may run the following:\n"
)
STOP = "/usr/sbin/service kafka stop"
NO_PASSWORD = False
PASSWORD = True
UNKNOWN = None


def entry(*commands: str, options: str = "", users: str = "root") -> str:
    """Return an entry as `sudo -ll` lists it."""
    options_line = f"    Options: {options}\n" if options else ""
    command_lines = "".join(f"\t{command}\n" for command in commands)
    return (
        f"\nSudoers entry:\n    RunAsUsers: {users}\n{options_line}    Commands:\n{command_lines}"
    )


def nopasswd_entry(*commands: str, users: str = "root") -> str:
    return entry(*commands, options="!authenticate", users=users)


ALLOW_ALL = entry("ALL", users="ALL")
STOP_AND_SHELL = (STOP, "/bin/sh -c *")
DIGEST = "sha256:0000000000000000000000000000000000000000000000000000000000000000"


def needs_password(
    entries: str, command: str = STOP, defaults: str = "", is_validated: bool = False
) -> bool | None:
    return asks_for_password(LISTING_HEADER.format(defaults) + entries, command, is_validated)


@pytest.mark.parametrize(
    ("entries", "command", "expected"),
    [
        # `sudo -n -l` accepts this command, but running it requires a password.
        (nopasswd_entry("/usr/bin/true") + ALLOW_ALL, STOP, PASSWORD),
        (ALLOW_ALL + nopasswd_entry("/usr/bin/true"), STOP, PASSWORD),
        (ALLOW_ALL + nopasswd_entry(*STOP_AND_SHELL), STOP, NO_PASSWORD),
        (nopasswd_entry(*STOP_AND_SHELL) + ALLOW_ALL, STOP, PASSWORD),  # the last match decides
        (ALLOW_ALL + nopasswd_entry(*STOP_AND_SHELL), "/usr/sbin/service kafka start", PASSWORD),
        (
            ALLOW_ALL + nopasswd_entry(*STOP_AND_SHELL),
            "/usr/bin/sh -c service kafka stop && true",
            NO_PASSWORD,
        ),
        (ALLOW_ALL + entry(*STOP_AND_SHELL, options="setenv"), STOP, PASSWORD),
        (nopasswd_entry("ALL"), STOP, NO_PASSWORD),
        (ALLOW_ALL + nopasswd_entry("ALL", users="kafka"), STOP, PASSWORD),  # not as root
        (ALLOW_ALL + nopasswd_entry("ALL", users="ALL, !root"), STOP, PASSWORD),
        (ALLOW_ALL + nopasswd_entry("ALL", users="!daemon, #0"), STOP, NO_PASSWORD),
        (ALLOW_ALL + nopasswd_entry("/usr/sbin/service"), STOP, NO_PASSWORD),  # any arguments
        (ALLOW_ALL + nopasswd_entry('/usr/sbin/service ""'), STOP, PASSWORD),  # no arguments
        (ALLOW_ALL + nopasswd_entry('/usr/sbin/service ""'), "/usr/sbin/service", NO_PASSWORD),
        (ALLOW_ALL + nopasswd_entry("/usr/sbin/"), STOP, NO_PASSWORD),  # a whole directory
        (ALLOW_ALL + nopasswd_entry("/usr/*/service kafka *"), STOP, NO_PASSWORD),
        # Whichever of the two paths matches, it needs no password.
        (ALLOW_ALL + nopasswd_entry(STOP, "/usr/local/bin/service kafka stop"), STOP, NO_PASSWORD),
        # A wildcard does not match a slash, but the path may be a symlink to our program.
        (ALLOW_ALL + nopasswd_entry("/*/service"), STOP, UNKNOWN),
    ],
)
def test_last_matching_entry_decides_whether_a_password_is_needed(
    entries: str, command: str, expected: bool | None
) -> None:
    """`ALLOW_ALL` allows any command with a password. `STOP` is /usr/sbin/service kafka stop."""
    assert needs_password(entries, command) is expected


@pytest.mark.parametrize(
    "last_entry",
    [
        nopasswd_entry("^/usr/sbin/service kafka (start|stop)$"),
        nopasswd_entry("/usr/sbin/service ^kafka (start|stop)$"),
        nopasswd_entry(f"{DIGEST} {STOP}"),
        nopasswd_entry(f"{DIGEST}\n        {STOP}"),  # as sudo breaks a long line
        nopasswd_entry("/usr/sbin/service kafka\\ stop"),
        nopasswd_entry("/opt/bin/service kafka stop"),  # may be a symlink to the same file
        nopasswd_entry(STOP, users="%admins"),
        nopasswd_entry(STOP, users="root") + entry(f"!{STOP}"),
        nopasswd_entry(f"!{STOP}"),  # contradicts `sudo -l`, which allowed the command
    ],
)
def test_password_need_is_unknown_for_an_entry_only_sudo_can_evaluate(last_entry: str) -> None:
    """The first entry, `ALLOW_ALL`, needs a password. In sudoers, the last matching entry wins.

    The tool cannot tell whether ``last_entry`` matches the stop command, so the result is unknown.
    """
    assert needs_password(ALLOW_ALL + last_entry) is UNKNOWN


def test_argument_wildcard_is_inconclusive_with_old_sudo_rs() -> None:
    """The tool trusts a `*` in a rule's arguments only if this sudo treats it as a wildcard.

    The original sudo always does. sudo-rs does so since 0.2.13, and only if `*` is the whole last
    argument. A listing without a version or a Defaults section may come from an old sudo-rs.
    """
    start = "/usr/sbin/service kafka start"
    partial_wildcard = ALLOW_ALL + nopasswd_entry("/usr/sbin/service kafka st*")
    exact_command = ALLOW_ALL + nopasswd_entry(start)
    assert asks_for_password(partial_wildcard, start, is_validated=False) is UNKNOWN
    assert asks_for_password(exact_command, start, is_validated=False) is NO_PASSWORD

    trailing_wildcard = ALLOW_ALL + nopasswd_entry("/usr/sbin/service kafka *")
    for version, expected in (
        ("sudo-rs 0.2.5", UNKNOWN),
        ("sudo-rs 0.2.12", UNKNOWN),
        ("sudo-rs 0.2.13", NO_PASSWORD),
        ("sudo-rs 0.2.2-ubuntu", UNKNOWN),
        ("sudo-rs 0.3.0", NO_PASSWORD),
        ("Sudo version 1.9.16p2\nSudoers policy plugin version 1.9.16p2", NO_PASSWORD),
    ):
        assert (
            asks_for_password(f"{version}\n{trailing_wildcard}", start, is_validated=False)
            is expected
        ), version
    assert (
        asks_for_password(f"sudo-rs 0.2.13\n{partial_wildcard}", start, is_validated=False)
        is UNKNOWN
    )


def test_ambiguous_entries_decide_only_if_they_agree() -> None:
    """The tool does not evaluate regular expressions, so it cannot tell if such an entry matches.

    The result is still certain if all entries that could be the last match agree about the
    password.
    """
    # The first two listings have entries that agree. In the third, a final exact match decides.
    assert needs_password(ALLOW_ALL + entry("^/usr/sbin/service .*$")) is PASSWORD
    assert (
        needs_password(nopasswd_entry("ALL") + nopasswd_entry("^/usr/sbin/service .*$"))
        is NO_PASSWORD
    )
    assert (
        needs_password(ALLOW_ALL + nopasswd_entry("^/usr/sbin/service .*$") + nopasswd_entry(STOP))
        is NO_PASSWORD
    )
    # The command is known to be allowed, and no other entry could allow it.
    assert needs_password(nopasswd_entry("^/usr/sbin/service .*$")) is NO_PASSWORD
    assert needs_password(entries="") is UNKNOWN


def test_wrapped_command_in_the_listing_is_rejoined() -> None:
    command = f"/usr/bin/sh -c {'true && ' * 12}true"
    arguments = command.split()
    wrapped_command = f"{' '.join(arguments[:9])}\n        {' '.join(arguments[9:])}"

    assert needs_password(ALLOW_ALL + nopasswd_entry(wrapped_command), command) is NO_PASSWORD


@pytest.mark.parametrize(
    "source", ["LDAP Role: kafka", "SSSD Role: kafka", "Sudoers entry: /etc/sudoers.d/kafka"]
)
def test_ldap_sssd_and_included_entries_are_recognised(source: str) -> None:
    """Only the entry under the ``source`` heading allows the command, and it needs a password."""
    assert (
        needs_password(
            nopasswd_entry("/usr/bin/true") + ALLOW_ALL.replace("Sudoers entry:", source)
        )
        is PASSWORD
    )


def test_password_need_is_unknown_if_defaults_override_the_entries() -> None:
    """These Defaults settings change what the entries mean, so the listing gives no clear result.

    ``is_validated`` means that `sudo -v` succeeded without a password. The tool then concludes that
    no entry needs a password.
    """
    command_defaults = "Runas and Command-specific defaults for me:\n    Defaults!ALL !authenticate"
    for defaults in (", !authenticate", ", runas_default=kafka", f"\n\n{command_defaults}"):
        assert needs_password(ALLOW_ALL, defaults=defaults) is UNKNOWN
        assert needs_password(ALLOW_ALL, defaults=defaults, is_validated=True) is NO_PASSWORD


def test_passwordless_validation_decides_unless_verifypw_is_changed() -> None:
    """``is_validated`` means that `sudo -v` succeeded without a password.

    By default, that happens only if no entry needs a password. The sudoers option verifypw changes
    this rule. If it is set, the tool ignores the validation and relies on the listing.
    """
    for entries, defaults, expected in (
        (ALLOW_ALL, "", NO_PASSWORD),
        (nopasswd_entry("/usr/bin/true") + ALLOW_ALL, ", verifypw=any", PASSWORD),
        (ALLOW_ALL, ", verifypw=never, exempt_group=wheel", UNKNOWN),
    ):
        assert needs_password(entries, defaults=defaults, is_validated=True) is expected
    # The validation failed here, so the user is not in the exempt group.
    assert needs_password(ALLOW_ALL, defaults=", exempt_group=wheel") is PASSWORD
