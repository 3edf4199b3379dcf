"""A lab whose nodes run in real podman containers. It needs root, but no image.

Each host has its own podman storage. A container's root is an empty tree, into which the machine's
Java is mounted. The properties file and the data have different paths inside and outside the
container.
"""

import os
import shlex
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from .base import BaseLab
from .broker import JOLOKIA_PORT, MAIN_CLASS, STOP_TIMEOUT
from .daemon import LabError, wait_for
from .host import Host
from .host_scripts.process import alive
from .jars import Jars
from .java import java_command
from .kraft import KraftLab
from .lab import Lab
from .observer import PID
from .prerequisites import missing, program
from .sshd import Sshd

NAME = "kafka"
PROPERTIES = "/config/server.properties"
DATA = "/tmp/kafka-data"  # a volume under /tmp survives a reboot
# crun refuses hybrid control groups, so each call gets cgroup2 in a mount namespace of its own.
PODMAN = """#!/bin/sh
storage=$LAB_HOST/podman
exec {unshare} --mount /bin/sh -c 'mount -t cgroup2 none /sys/fs/cgroup; exec "$@"' sh \\
    {podman} --root "$storage/root" --runroot "$storage/run" --tmpdir "$storage/tmp" \\
    --storage-driver vfs --cgroup-manager cgroupfs --events-backend none --runtime crun "$@"
"""


def why_no_containers() -> str | None:
    """Return what this machine lacks to run the lab, if anything."""
    return "containers need root" if os.geteuid() else missing("podman")


class ContainerHost(Host):
    """A host whose node runs in a container. ``podman`` is the wrapper that SSH sessions run."""

    def __init__(
        self, node_id: int, address: str, directory: Path, sshd: Sshd, podman: Path, volume: str
    ) -> None:
        super().__init__(node_id, address, directory, sshd)
        self._podman = podman
        self._pid_file = directory / "container.pid"
        self._data_volume = volume
        self._is_created = False
        self.create_arguments: list[str] = []

    def podman(self, *arguments: str) -> str:
        process = subprocess.run(
            [self._podman, *arguments],
            env={**os.environ, "LAB_HOST": str(self.directory)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=STOP_TIMEOUT,
            check=False,
        )
        if process.returncode:
            raise LabError(f"`podman {shlex.join(arguments)}` failed:\n{process.stderr}")
        return process.stdout

    @property
    def pid(self) -> int | None:
        try:
            pid = int(self._pid_file.read_text())
            is_java = Path(f"/proc/{pid}/comm").read_text() == "java\n"
        except (OSError, ValueError):
            return None
        return pid if is_java and alive(pid) else None

    def metrics(
        self, mbeans_and_attributes: Sequence[tuple[str, str]], timeout: float = 10.0
    ) -> list[Any]:
        """Read attributes, with the pid on the host in place of the pid in the container."""
        pid = self.pid
        values = super().metrics(mbeans_and_attributes, timeout)
        return [
            pid if attribute == PID and value is not None else value
            for attribute, value in zip(mbeans_and_attributes, values, strict=True)
        ]

    def install(self, jars: Jars, settings: Mapping[str, object], heap: str = "256m") -> None:
        properties = self.configure(settings)
        root = self.directory / "rootfs"
        root.mkdir()
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        shared_paths = ["/usr", "/etc/alternatives", *Path("/etc").glob("java*"), jars.directory]
        shared_paths.append(
            self.directory.parent
        )  # the certificates, and the configuration of log4j
        volumes = [f"{path}:{path}:ro" for path in shared_paths]
        volumes += [f"{properties}:{PROPERTIES}:ro", self._data_volume]
        agent_options = f"host={self.address},port={JOLOKIA_PORT},discoveryEnabled=false"
        agent = f"-javaagent:{jars.agent}={agent_options}"
        self.create_arguments = [
            f"--name={NAME}",
            "--cgroups=disabled",
            "--network=host",
            "--ipc=host",  # podman's own /dev/shm would exist only in one call's mount namespace
            "--ulimit=nofile=4096:4096",
            "--ulimit=nproc=4096:4096",
            "--stop-timeout=330",
            f"--log-opt=path={self.log}",
            f"--pidfile={self._pid_file}",
            f"--env=LAB_HOST={self.directory}",
            *(f"--volume={volume}" for volume in volumes),
            "--rootfs",
            str(root),
            *java_command(jars, self.directory, heap, "INFO", MAIN_CLASS, agent),
            PROPERTIES,
            f"--override=log.dirs={DATA}",
        ]

    def start(self) -> None:
        if not self._is_created:  # deferred until the data directory has been formatted
            self.podman("create", *self.create_arguments)
            self._is_created = True
        if not self.is_up():
            self.podman("start", NAME)
            wait_for("the container runs Java", self.is_up, STOP_TIMEOUT, self.log)

    def stop(self) -> None:
        self.podman("stop", NAME)

    def kill(self) -> None:
        if self.is_up():
            self.podman("stop", "--time=0", NAME)

    def shut_down(self) -> None:
        super().shut_down()
        self.podman("rm", "--force", "--all")  # this releases podman's locks, which are global
        self.podman("volume", "rm", "--all")


class InContainers(BaseLab):
    """Runs each node in a container named `kafka` on its host."""

    def _data_volume(self, directory: Path) -> str:
        return f"{directory / 'data'}:{DATA}"

    def _make_hosts(self, ids: Iterable[int], *units: str) -> list[Host]:
        assert self._subnet is not None
        podman = self.bin / "podman"
        podman.write_text(PODMAN.format(unshare=program("unshare"), podman=program("podman")))
        podman.chmod(0o755)
        hosts: list[Host] = []
        for node_id in ids:
            address = self._subnet.address(node_id)
            directory = self.directory / address
            directory.mkdir()
            sshd = Sshd(address, directory, self.bin, self.home, self.ssh.public_key)
            volume = self._data_volume(directory)
            hosts.append(ContainerHost(node_id, address, directory, sshd, podman, volume))
        return hosts


class ContainerLab(InContainers, KraftLab):
    """Three combined nodes, with their data in host directories."""

    def __init__(self) -> None:
        super().__init__(combined=True)


class AnonymousVolumeLab(InContainers, Lab):
    """Three brokers with ZooKeeper, which also start on a new, unformatted volume."""

    def _data_volume(self, directory: Path) -> str:
        return DATA
