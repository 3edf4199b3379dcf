"""Whether sudo asks, by its listing; the listings are those of sudo 1.9.13."""

from kafka_rolling_restart.hosts.sudo import asks_for_password

HEAD = (
    "Matching Defaults entries for me on n1:\n    env_reset, secure_path=/usr/bin{}\n\nUser me "
    "may run the following:\n"
)
STOP = "/usr/sbin/service kafka stop"
FREE, ASKS, UNKNOWN = False, True, None


def entry(*commands: str, options: str = "", users: str = "root") -> str:
    """Return an entry as `sudo -ll` lists it."""
    shown = f"    Options: {options}\n" if options else ""
    return f"\nSudoers entry:\n    RunAsUsers: {users}\n{shown}    Commands:\n" + "".join(
        f"\t{one}\n" for one in commands
    )


def free(*commands: str, users: str = "root") -> str:
    return entry(*commands, options="!authenticate", users=users)


ALL = entry("ALL", users="ALL")
SERVICE = (STOP, "/bin/sh -c *")
DIGEST = "sha256:0000000000000000000000000000000000000000000000000000000000000000"


def answer(
    entries: str, command: str = STOP, defaults: str = "", is_validated: bool = False
) -> bool | None:
    return asks_for_password(HEAD.format(defaults) + entries, command, is_validated)


def test_last_matching_entry_decides_whether_a_password_is_needed() -> None:
    wanted = {
        # `sudo -n -l` lets this one pass, and `sudo -n` then asks
        (free("/usr/bin/true") + ALL, STOP): ASKS,
        (ALL + free("/usr/bin/true"), STOP): ASKS,
        (ALL + free(*SERVICE), STOP): FREE,
        (free(*SERVICE) + ALL, STOP): ASKS,  # the last match decides
        (ALL + free(*SERVICE), "/usr/sbin/service kafka start"): ASKS,
        (ALL + free(*SERVICE), "/usr/bin/sh -c service kafka stop && true"): FREE,
        (ALL + entry(*SERVICE, options="setenv"), STOP): ASKS,
        (free("ALL"), STOP): FREE,
        (ALL + free("ALL", users="kafka"), STOP): ASKS,  # not as root
        (ALL + free("ALL", users="ALL, !root"), STOP): ASKS,
        (ALL + free("ALL", users="!daemon, #0"), STOP): FREE,
        (ALL + free("/usr/sbin/service"), STOP): FREE,  # any arguments
        (ALL + free('/usr/sbin/service ""'), STOP): ASKS,  # none
        (ALL + free('/usr/sbin/service ""'), "/usr/sbin/service"): FREE,
        (ALL + free("/usr/sbin/"), STOP): FREE,  # what is in that folder
        (ALL + free("/usr/*/service kafka *"), STOP): FREE,
        (ALL + free(STOP, "/usr/local/bin/service kafka stop"), STOP): FREE,  # either is free
        (ALL + free("/*/service"), STOP): UNKNOWN,  # no slash is in the wildcard; it may be a link
    }
    assert {case: answer(*case) for case in wanted} == wanted


def test_password_need_is_unknown_for_an_entry_only_sudo_can_evaluate() -> None:
    for last in (
        free("^/usr/sbin/service kafka (start|stop)$"),
        free("/usr/sbin/service ^kafka (start|stop)$"),
        free(f"{DIGEST} {STOP}"),
        free(f"{DIGEST}\n        {STOP}"),  # as sudo breaks a long line
        free("/usr/sbin/service kafka\\ stop"),
        free("/opt/bin/service kafka stop"),  # sudo compares files, and this may be a link to ours
        free(STOP, users="%admins"),
        free(STOP, users="root") + entry(f"!{STOP}"),
        free(f"!{STOP}"),  # sudo has said that it is allowed
    ):
        assert answer(ALL + last) is UNKNOWN, last


def test_argument_wildcard_is_inconclusive_with_old_sudo_rs() -> None:
    """It lists no settings. Before 0.2.13 it asks for a password here, whatever it lists."""
    start = "/usr/sbin/service kafka start"
    wild, plain = ALL + free("/usr/sbin/service kafka st*"), ALL + free(start)
    assert asks_for_password(wild, start, is_validated=False) is UNKNOWN
    assert asks_for_password(plain, start, is_validated=False) is FREE
    last = ALL + free("/usr/sbin/service kafka *")
    for version, asks in (
        ("sudo-rs 0.2.5", UNKNOWN),
        ("sudo-rs 0.2.12", UNKNOWN),
        ("sudo-rs 0.2.13", FREE),
        ("sudo-rs 0.2.2-ubuntu", UNKNOWN),
        ("sudo-rs 0.3.0", FREE),
        ("Sudo version 1.9.16p2\nSudoers policy plugin version 1.9.16p2", FREE),
    ):
        assert asks_for_password(f"{version}\n{last}", start, is_validated=False) is asks, version
    assert asks_for_password(f"sudo-rs 0.2.13\n{wild}", start, is_validated=False) is UNKNOWN


def test_ambiguous_entries_decide_only_if_they_agree() -> None:
    assert answer(ALL + entry("^/usr/sbin/service .*$")) is ASKS
    assert answer(free("ALL") + free("^/usr/sbin/service .*$")) is FREE
    assert answer(ALL + free("^/usr/sbin/service .*$") + free(STOP)) is FREE
    # nothing else is there that could allow it
    assert answer(free("^/usr/sbin/service .*$")) is FREE
    assert answer("") is UNKNOWN


def test_wrapped_command_in_the_listing_is_rejoined() -> None:
    command = f"/usr/bin/sh -c {'true && ' * 12}true"
    words = command.split()
    broken = f"{' '.join(words[:9])}\n        {' '.join(words[9:])}"
    assert answer(ALL + free(broken), command) is FREE


def test_ldap_sssd_and_included_entries_are_recognised() -> None:
    for source in ("LDAP Role: kafka", "SSSD Role: kafka", "Sudoers entry: /etc/sudoers.d/kafka"):
        assert answer(free("/usr/bin/true") + ALL.replace("Sudoers entry:", source)) is ASKS


def test_password_need_is_unknown_if_defaults_override_the_entries() -> None:
    of_command = "Runas and Command-specific defaults for me:\n    Defaults!ALL !authenticate"
    for defaults in (", !authenticate", ", runas_default=kafka", f"\n\n{of_command}"):
        assert answer(ALL, defaults=defaults) is UNKNOWN
        assert answer(ALL, defaults=defaults, is_validated=True) is FREE


def test_passwordless_validation_decides_unless_verifypw_is_changed() -> None:
    for entries, defaults, expected in (
        (ALL, "", FREE),
        (free("/usr/bin/true") + ALL, ", verifypw=any", ASKS),
        (ALL, ", verifypw=never, exempt_group=wheel", UNKNOWN),
    ):
        assert answer(entries, defaults=defaults, is_validated=True) is expected
    assert answer(ALL, defaults=", exempt_group=wheel") is ASKS
