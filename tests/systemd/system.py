"""Boot a Debian system with systemd-nspawn, run commands in it, and shut it down."""

import os
import signal
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from ..lab.daemon import LabError, tail
from ..lab.host_scripts.process import wait_until

CGROUPS = Path("/sys/fs/cgroup")
GROUP = "krr-systemd"
BOOT_TIMEOUT = 60.0  # s
EXIT_TIMEOUT = 10.0  # s
RUN_TIMEOUT = 60.0  # s for a command in the container
BOOTED = ("running", "degraded")
# Each system gets its own cgroup. In a shared cgroup, one systemd would treat another system's
# processes as its own. --pdeathsig kills the system when the test process exits.
LAUNCH_SCRIPT = (
    'for group in $SYSTEM_CGROUPS; do echo 0 >"$group/cgroup.procs"; done; '
    'exec setpriv --pdeathsig KILL systemd-nspawn "$@"'
)


@dataclass(frozen=True)
class Bind:
    """A directory of this machine that is mounted in a system."""

    outside: Path
    inside: str
    is_writable: bool = False

    def __str__(self) -> str:
        return f"{'--bind' if self.is_writable else '--bind-ro'}={self.outside}:{self.inside}"


class System:
    """One Debian container. ``directory`` must be empty and on a tmpfs.

    The container's root is an overlay on ``rootfs``, which tests can write to before and after the
    boot. Three systems were measured to boot in parallel in 0.9 to 3 s.
    """

    def __init__(
        self, name: str, rootfs: Path, directory: Path, network: Path, binds: Sequence[Bind]
    ) -> None:
        self.name = name
        self.log = directory / "console.log"
        self.root = directory / "root"
        self._network = network
        self._binds = binds
        self._groups: list[Path] = []
        self._nspawn: subprocess.Popen[bytes] | None = None
        self._init = 0
        upper = directory / "upper"
        work = directory / "work"
        for path in (self.root, upper, work):
            path.mkdir(parents=True)
        layers = f"lowerdir={rootfs},upperdir={upper},workdir={work}"
        _run(["mount", "-t", "overlay", name, "-o", layers, str(self.root)])
        self.write("etc/hostname", f"{name}\n")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def boot(self) -> None:
        """Start the boot. Use `wait_booted` to wait for it to finish."""
        self._groups = make_groups(self.name)
        arguments = [
            "--quiet",
            "--boot",
            f"--directory={self.root}",
            "--register=no",
            "--keep-unit",
            f"--machine={self.name}",
            f"--hostname={self.name}",
            f"--network-namespace-path={self._network}",
            "--resolv-conf=off",
            "--timezone=off",
            "--link-journal=no",
            "--console=read-only",
            *(str(bind) for bind in self._binds),
        ]
        groups = " ".join(str(group) for group in self._groups)
        with self.log.open("ab") as log:
            self._nspawn = subprocess.Popen(
                ["/bin/sh", "-c", LAUNCH_SCRIPT, self.name, *arguments],
                env={**os.environ, "SYSTEM_CGROUPS": groups},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_booted(self) -> None:
        """Wait until systemd reports that the boot has finished, or raise `LabError`."""
        deadline = time.monotonic() + BOOT_TIMEOUT
        if not wait_until(self._has_init, BOOT_TIMEOUT, poll=0.05):
            raise LabError(f"{self.name} did not begin to boot:\n{tail(self.log)}")
        while (state := self.run("systemctl is-system-running", check=False)) not in BOOTED:
            if time.monotonic() > deadline:
                raise LabError(f"{self.name} did not boot, it is {state}:\n{tail(self.log)}")
            time.sleep(0.2)

    def boot_again(self) -> None:
        """Complete a reboot: if the container has exited, boot it again."""
        if self._nspawn is not None and self._nspawn.poll() is not None:
            self._init = 0
            self.boot()
            self.wait_booted()

    def run(self, command: str, check: bool = True, timeout: float = RUN_TIMEOUT) -> str:
        """Run a shell command as root in the container. Return stdout without trailing newlines.

        Raise `LabError` if the command fails, unless ``check`` is False.
        """
        enter = ["nsenter", "-t", str(self._init), "-m", "-u", "-i", "-n", "-p", "-C", "-r", "-w"]
        process = subprocess.run(
            [*enter, "/bin/sh", "-c", command],
            env={"PATH": "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
        )
        if check and process.returncode:
            raise LabError(
                f"{self.name}: {command}: {process.returncode}\n{process.stdout}{process.stderr}"
            )
        return process.stdout.rstrip("\n")

    def power_off(self) -> None:
        """Kill the system immediately, like a power cut."""
        if self._nspawn is not None:
            if self._init:
                _kill(self._init)
            if self._nspawn.poll() is None:
                self._nspawn.kill()
            self._nspawn.wait(EXIT_TIMEOUT)
        self._nspawn = None
        self._init = 0
        remove_groups(self._groups)
        unmount(self.root)

    def _has_init(self) -> bool:
        """Find the system's init process, which is a child or grandchild of systemd-nspawn."""
        assert self._nspawn is not None
        if self._nspawn.poll() is not None:
            raise LabError(f"{self.name} ended at once:\n{tail(self.log)}")
        for child in _children(self._nspawn.pid):
            for pid in [child, *_children(child)]:
                if _is_init(pid):
                    self._init = pid
        return self._init != 0


def make_groups(name: str) -> list[Path]:
    groups = [root / GROUP / name for root in _cgroup_roots()]
    for group in groups:
        group.mkdir(parents=True, exist_ok=True)
    return groups


def remove_groups(groups: Sequence[Path]) -> None:
    for group in groups:
        wait_until(lambda group=group: _try_remove(group), EXIT_TIMEOUT, poll=0.05)  # type: ignore[misc]


def groups_left() -> list[Path]:
    """Return the cgroups of systems that another run left behind."""
    groups = [group for root in _cgroup_roots() for group in (root / GROUP).glob("*")]
    return [group for group in groups if group.is_dir()]


def kill_all_in(group: Path) -> None:
    for file in group.glob("**/cgroup.procs"):
        for pid in file.read_text().split():
            _kill(int(pid))


def unmount(path: Path) -> None:
    if os.path.ismount(path):
        _run(["umount", "--lazy", str(path)])


def _cgroup_roots() -> list[Path]:
    """Return the roots of the cgroup hierarchies that systemd uses on this machine."""
    roots = [CGROUPS / "systemd", CGROUPS / "unified"]
    return [root for root in roots if (root / "cgroup.procs").exists()] or [CGROUPS]


def _try_remove(group: Path) -> bool:
    for directory, _, _ in os.walk(group, topdown=False):
        try:
            os.rmdir(directory)
        except FileNotFoundError:
            continue
        except OSError:  # a process in the cgroup is still exiting
            return False
    return True


def _children(pid: int) -> list[int]:
    try:
        return [int(word) for word in _text(f"/proc/{pid}/task/{pid}/children").split()]
    except OSError:
        return []


def _is_init(pid: int) -> bool:
    """Return whether a process is systemd with pid 1 in a container. The name is not enough,
    because newly forked children are also named systemd."""
    try:
        status = _text(f"/proc/{pid}/status").splitlines()
    except OSError:  # the process has exited
        return False
    pids = [line.split()[1:] for line in status if line.startswith("NSpid:")]
    is_first = bool(pids) and len(pids[0]) > 1 and pids[0][-1] == "1"
    return is_first and "Name:\tsystemd" in status


def _text(path: str) -> str:
    return Path(path).read_text()


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return


def _run(command: Sequence[str]) -> None:
    process = subprocess.run(
        command, capture_output=True, text=True, timeout=RUN_TIMEOUT, check=False
    )
    if process.returncode:
        raise LabError(f"{' '.join(command)}: {process.stderr.strip()}")
