"""What the preflight finds out about a node on its host."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Profile:
    """An empty value is not known: a host that is not in the plan gets no preflight."""

    program: str  # that the start command runs, or its unit
    sees_process: bool = False
    owner: str = ""  # the user of its process
    libs: str = ""  # the folder of Kafka's libraries
    log_folder: str = ""  # of the files that it writes its log to
    log_dirs: tuple[str, ...] = ()  # of its partitions, if its process certainly uses them
    volatile_dirs: tuple[str, ...] = ()  # that --reboot may empty
    unguarded: str = ""  # see `why_no_guard` of `Readiness`
