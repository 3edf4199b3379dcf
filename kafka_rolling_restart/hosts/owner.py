"""Run queries as the user of a node's process, who may read its files.

The owner of a process chooses its program and its files, so a query that runs as that user gives
nobody new privileges. Root is the exception: any user can start a process whose real user is root,
such as sudo itself, with a node's command line. So a query runs as root only for the main process
of the node's unit.

sudo gives a query the groups of the user's account. A unit may give the process others, so a script
must call `has_access_of_owner` (look.sh) before it concludes that the node cannot read a file.
"""

from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.facts import Queries
from kafka_rolling_restart.hosts.privileges import Privileges
from kafka_rolling_restart.hosts.sudo import Account, SudoShell

OWNER_UNKNOWN = "the host does not show which user runs the node"
UNPROVEN_ROOT = (
    "the node runs as root, but not as the main process of its systemd unit, so sudo is not used "
    "to read its files. To allow the check, log in as root, or start the node from a unit"
)


class OwnerQueries:
    """Queries that read or run what belongs to the node's user. They run as that user if the login
    may become it, and as the login otherwise, or until `find_access` has been called."""

    def __init__(self, queries: Queries, privileges: Privileges, clock: Clock) -> None:
        self._queries = queries
        self._privileges = privileges
        self._clock = clock
        self._shell: SudoShell | None = None
        self.obstacle = OWNER_UNKNOWN
        """Why queries lack the privileges of the node's user, and what would change that. Empty if
        they have them."""
        self.has_sudo_failed = False

    @property
    def uses_sudo(self) -> bool:
        return self._shell is not None

    def find_access(self, owner: Account, is_main_process: bool) -> None:
        """Find out, without trying it, whether the login may act as the ``owner`` of the node's
        process. ``is_main_process`` is whether systemd runs that process as the main one of the
        node's unit. Never raises."""
        self._shell = None
        self.obstacle = ""
        self.has_sudo_failed = False
        if self._privileges.is_root or owner.uid == self._privileges.login_uid:
            return
        if not owner.uid.isdecimal():
            self.obstacle = OWNER_UNKNOWN
        elif owner.uid == "0" and not is_main_process:
            self.obstacle = UNPROVEN_ROOT
        else:
            self._shell, self.obstacle = self._privileges.find_shell_as(owner)

    def send(self, limit: float, name: str, *arguments: object) -> str:
        """Return what a function of the host's scripts prints. Raises `SshError`."""
        if shell := self._shell:
            output = self._queries.send(limit, name, *arguments, sudo=shell)
            if "end" in output.split("\n"):
                return output
            # There is no second attempt, because hosts count and report the failed ones.
            self._shell = None
            self.has_sudo_failed = True
            self.obstacle = (
                f"`{shell}` failed, although sudoers allows it. Run it on the host to see why"
            )
        return self._queries.send(limit, name, *arguments)

    def send_briefly(self, limit: float, name: str, *arguments: object) -> str:
        """Like `send`, but wait at most ``limit`` s, even for a login. Raises `CallTimedOut`."""
        return self._clock.call_in_thread(partial(self.send, limit, name, *arguments), limit)
