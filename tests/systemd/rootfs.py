"""The root file system that all systems boot from. It is built with debootstrap and cached."""

import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from ..lab.jars import cache_directory

SUITE = "bookworm"
PACKAGES = (
    "systemd-sysv",
    "dbus",
    "libpam-systemd",
    "init-system-helpers",
    "iproute2",
    "openssh-server",
    "procps",
    "sudo",
    "openjdk-17-jre-headless",
)
TIMEOUT = 1200.0  # s; enough for the first download on a slow connection
OPERATOR = "ops"  # the SSH user, who is allowed to stop and start Kafka
SERVICE_USER = "kafka"

# All hosts share the SSH host keys that the openssh-server package generates. First-boot setup and
# unneeded services are disabled to save time.
SETUP_SCRIPT = f"""
set -e
useradd --create-home --shell /bin/bash {OPERATOR}
useradd --system --home-dir /var/lib/kafka --create-home --shell /usr/sbin/nologin {SERVICE_USER}
install -d -o {OPERATOR} -g {OPERATOR} -m 700 /home/{OPERATOR}/.ssh
sed -i 's/^\\(session.*pam_systemd.so\\)/#\\1/' /etc/pam.d/common-session
ln -sf /lib/systemd/system/multi-user.target /etc/systemd/system/default.target
systemctl mask --quiet apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer \\
    e2scrub_all.timer fstrim.timer systemd-resolved.service systemd-timesyncd.service \\
    getty@.service console-getty.service
systemctl enable --quiet ssh.service
rm -f /etc/machine-id /var/lib/dbus/machine-id
: > /etc/machine-id
apt-get clean
rm -rf /var/lib/apt/lists/*
"""


def recipe() -> str:
    """Return the inputs that determine the root file system. Their hash is the cache key."""
    return "\n".join([SUITE, *PACKAGES, SETUP_SCRIPT])


def make_rootfs() -> Path:
    """Return the directory of the root file system, and build it if it is not cached.

    A build was measured at 62 s on a fast connection, and 394 MiB. It uses a temporary directory
    that is renamed on completion.
    """
    key = hashlib.sha256(recipe().encode()).hexdigest()[:16]
    directory = cache_directory() / f"rootfs-{key}"
    if directory.is_dir():
        return directory
    directory.parent.mkdir(parents=True, exist_ok=True)
    scratch = Path(tempfile.mkdtemp(prefix="rootfs-making-", dir=directory.parent))
    try:
        scratch.chmod(0o755)
        _run("debootstrap", "--variant=minbase", f"--include={','.join(PACKAGES)}", SUITE, scratch)
        _run("chroot", scratch, "/bin/sh", "-c", SETUP_SCRIPT)
        scratch.rename(directory)
    except BaseException:
        shutil.rmtree(scratch, ignore_errors=True)
        raise
    return directory


def _run(*command: str | Path) -> None:
    process = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if process.returncode:
        output = (process.stdout + process.stderr)[-4000:]
        raise RuntimeError(f"{command[0]} could not make the root file system:\n{output}")
