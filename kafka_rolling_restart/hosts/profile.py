"""What the preflight finds out about a node on its host."""

from dataclasses import dataclass

from kafka_rolling_restart.model.verdict import Problem


@dataclass(frozen=True)
class Profile:
    """An empty value is not known: a host that is not in the plan gets no preflight."""

    program: str
    """The program that the start command, or its unit, runs."""
    sees_process: bool = False
    """Whether the host shows the node's process."""
    owner: str = ""
    """The user of the node's process."""
    libs: str = ""
    """The directory of Kafka's libraries."""
    server_log_directory: str = ""
    """The directory of server.log and Kafka's other log files."""
    log_dirs: tuple[str, ...] = ()
    """The directories of the node's partitions, if its process certainly uses them."""
    data_dirs: tuple[str, ...] = ()
    """The log directories in its properties file, including that of the metadata log."""
    locked_dirs: tuple[str, ...] = ()
    """Those of them that a process with that file locks."""
    is_kraft: bool = False
    """Whether that file shows that the node cannot start on an unformatted directory."""
    mounted_by_start: frozenset[str] = frozenset()
    """With --reboot: the mount points of its disks that its start may mount."""
    pulled_in_by_unit: frozenset[str] = frozenset()
    """Those of them that its unit requires or wants."""
    unknown_dirs_reason: str = ""
    """The reason why there may be further ones, such as a config provider or an unreadable file."""
    has_settings_query_failed: bool = False
    """Whether a failed query is that reason."""
    start_warnings: tuple[Problem, ...] = ()
    """The warnings of the start check, which the plan shows."""
    launch_skipped: tuple[str, ...] = ()
    """The reasons in the plan why the unit's JVM options were not checked."""
    no_guard_reason: str = ""
    """The reason why the guard cannot work on this host."""
