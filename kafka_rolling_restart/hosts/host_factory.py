"""Make the objects that log in to the brokers' hosts and run commands there."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Warn
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.ssh.config import SshConfig
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.network import Resolver
from kafka_rolling_restart.settings.secret import Passwords, Secrets
from kafka_rolling_restart.text import command_on_one_line

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost
    from kafka_rolling_restart.hosts.ssh.connect import Access

PLACEHOLDER = re.compile(r"(?<!\$)\{(?:id|host)\}")


@dataclass(frozen=True)
class HostFactory:
    """Makes hosts from the SSH configuration and the passwords. In all commands, `{id}` and
    `{host}` are replaced by those of the node."""

    config: SshConfig
    secrets: Secrets
    passwords: Passwords
    commands: tuple[str, str]
    """The commands that stop and start a broker."""
    controller_commands: tuple[str, str]
    """The commands that stop and start a dedicated controller."""
    warn: Warn
    """Reports each unknown host key that is added."""
    process_pattern: str = ""
    paths: tuple[str, ...] = ()
    """The paths of --if-newer."""
    log_command: str = ""
    task_commands: Mapping[str, str] = field(default_factory=dict)
    """The commands to run around the stop and the start, by their options."""
    has_tasks: bool = False
    """Whether a --task or --while-stopped may change the files of a node after the preflight."""
    has_post_stop_tasks: bool = False
    """Whether one of those runs between a node's stop and its start."""
    clock: Clock = field(default_factory=Clock)
    checks_configuration: bool = True
    resolver: Resolver = field(default_factory=Resolver)

    def shells(self, brokers: Mapping[int, Broker], to: Iterable[Broker]) -> "dict[int, SshHost]":
        """Return the SSH access to each broker's host. Prompt for the passphrases of the keys that
        are needed to log in to the brokers in ``to``. Raises `UsageError`."""
        from kafka_rolling_restart.hosts.ssh.client import SshHost

        names = {
            broker.id: self.config.options.name(broker.host, broker.id)
            for broker in brokers.values()
            if broker.host  # otherwise, it is in no plan
        }
        targets = self.config.hosts(names, self.warn)
        self.access.credentials.open(targets[broker.id] for broker in to)
        return {
            node_id: SshHost(target, self.access, self.clock) for node_id, target in targets.items()
        }

    @cached_property
    def access(self) -> "Access":
        """What all logins share."""
        # imported here, so that --help does not wait for paramiko to load
        from kafka_rolling_restart.hosts.ssh.connect import Access
        from kafka_rolling_restart.hosts.ssh.login import Credentials

        credentials = Credentials(self.secrets, self.passwords)
        return Access(credentials, self.config.shell, self.warn, resolver=self.resolver)

    def hosts(
        self, brokers: Mapping[int, Broker], shells: "Mapping[int, SshHost]"
    ) -> dict[int, Host]:
        hosts: dict[int, Host] = {}
        for node_id, shell in shells.items():
            node = brokers[node_id]
            stop, start = self.commands_of(node)
            escaped = replace(node, host=node.host.replace(".", r"\."))
            hosts[node_id] = Host(
                shell,
                stop_command=stop,
                start_command=start,
                password=self.passwords.sudo,
                process_pattern=for_node(self.process_pattern, escaped),
                node=node,
                log_command=for_node(self.log_command, node),
                paths=[for_node(path, node) for path in self.paths],
                while_stopped={
                    option: for_node(command, node)
                    for option, command in self.task_commands.items()
                },
                has_tasks=self.has_tasks,
                has_post_stop_tasks=self.has_post_stop_tasks,
                clock=self.clock,
                checks_configuration=self.checks_configuration,
            )
        return hosts

    def commands_of(self, node: Broker) -> tuple[str, str]:
        """Return the commands that stop and start a node."""
        stop, start = self.commands if node.is_broker else self.controller_commands
        return for_node(stop, node), for_node(start, node)

    def printable_commands_of(self, node: Broker) -> tuple[str, str]:
        """Like `commands_of`, but each fits on one line of a message, and still does the same."""
        stop, start = self.commands_of(node)
        return command_on_one_line(stop), command_on_one_line(start)


def for_node(text: str, node: Broker) -> str:
    """Return a command or a pattern with the node's values for `{id}` and `{host}`. Other braces,
    and the shell's `${id}`, stay as they are."""
    values = {"{id}": str(node.id), "{host}": node.host}
    return PLACEHOLDER.sub(lambda match: values[match[0]], text)
