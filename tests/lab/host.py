"""A lab host: its broker, sshd, service scripts and JMXProxy, each with injectable faults."""

import shutil
import uuid
from collections.abc import Sequence
from pathlib import Path

from tests.support.strict import StrictAttributes

from .broker import Broker
from .host_scripts.host import CALLS, EPOCH, FAULTS
from .host_scripts.stand_ins import BOOT_ID, INIT_D
from .jmxproxy import JmxProxy
from .sshd import Sshd


class Fault:
    """A descriptor that stores a fault in a file, which the host's scripts read on every call.

    Given a list of modes, each call consumes one, and the last mode stays in effect. None or False
    clears the fault.
    """

    def __init__(self, *modes: str) -> None:
        self._modes = modes

    def __set_name__(self, owner: type[object], name: str) -> None:
        self._name = name

    def __set__(self, service: "Service", value: object) -> None:
        values = value if isinstance(value, list) else [value]
        if self._modes and not set(values) <= set(self._modes):
            raise ValueError(f"{self._name} is one of {', '.join(self._modes)}, not {value!r}")
        path = service.faults / self._name
        if value in (None, False):
            path.unlink(missing_ok=True)
            return
        new_file = path.with_name(
            f"{path.name}.new"
        )  # replace atomically: scripts read at any time
        new_file.write_text("\n".join(map(str, values)))
        new_file.replace(path)


class Service(StrictAttributes):
    """The behaviour of the stand-in commands on a host.

    - ``stop_mode``: `hang` sends SIGTERM and never returns. `abrupt` sends SIGKILL.
    - ``start_mode``: `dies` starts a JVM that exits after about 2 s. `hang` starts the JVM and
      never returns. `stuck` does nothing and never returns.
    - ``reboot_mode``: `nothing` succeeds without rebooting.
    - In all three, `fail` prints an error and exits with code 1.
    - ``start_takes``: how long (s) `service kafka start` waits before it starts the JVM, like a
      slow `ExecStartPre`.
    - ``hold``: a command line, such as `service kafka stop`. A matching call is logged, blocks
      until the hold is cleared, and only then reads its mode.
    - ``reads_configuration``: run Kafka's real configuration check, which starts a JVM. Otherwise
      the check always passes.
    """

    stop_mode = Fault("fail", "hang", "abrupt")
    start_mode = Fault("normal", "fail", "stuck", "hang", "dies")
    reboot_mode = Fault("normal", "nothing", "fail")
    start_takes = Fault()
    hold = Fault()
    reads_configuration = Fault()

    def __init__(self, directory: Path) -> None:
        self.faults = directory / FAULTS
        self._epoch = directory / EPOCH
        self.reset()

    def reset(self) -> None:
        """Clear all faults, and release the commands that are hanging."""
        shutil.rmtree(self.faults, ignore_errors=True)
        self.faults.mkdir(parents=True)  # the host's directory may have been removed
        self._epoch.write_text(uuid.uuid4().hex)


class Host(Broker):
    """One host, with the methods of `Broker` to control its node. ``units`` are the service names
    that the host accepts."""

    def __init__(
        self,
        node_id: int,
        address: str,
        directory: Path,
        sshd: Sshd,
        units: Sequence[str] = ("kafka",),
    ) -> None:
        super().__init__(node_id, address, directory)
        (directory / BOOT_ID).write_text(f"{uuid.uuid4()}\n")
        (directory / INIT_D).mkdir()
        for unit in units:
            (directory / INIT_D / unit).write_text("case $1 in start) ;; stop) ;; esac\n")
        self.sshd = sshd
        self.service = Service(directory)
        self.jmxproxy = JmxProxy(address, self.jolokia)

    def calls(self) -> list[str]:
        """List the commands run on this host since the reset, each as `time name arguments`."""
        path = self.directory / CALLS
        return path.read_text().splitlines() if path.exists() else []

    def call_times(self, call: str) -> list[float]:
        """List the Unix times at which a command such as `service kafka stop` was run."""
        return [float(line.split()[0]) for line in self.calls() if line.split(" ", 1)[1] == call]

    def clear_call_log(self) -> None:
        (self.directory / CALLS).unlink(missing_ok=True)

    def boot(self) -> None:
        self.start()
        self.sshd.start()
        self.jmxproxy.start()

    def shut_down(self) -> None:
        self.service.reset()
        self.sshd.stop()
        self.jmxproxy.stop()
        self.kill()

    def clear_faults(self) -> None:
        """Clear all faults, without starting a stopped broker."""
        self.service.reset()
        self.thaw()
        self.sshd.thaw()
        self.sshd.start()
        self.jmxproxy.reset_faults()
        self.jmxproxy.start()
