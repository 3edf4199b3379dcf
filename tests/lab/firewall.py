"""A simulated firewall that lets the tool connect to selected ports only."""

import textwrap
from collections.abc import Sequence
from pathlib import Path

from .base import BaseLab

# A sitecustomize module that rejects and logs connections to any port that is not listed.
FIREWALL = """
    import errno, os, socket
    OPEN = {{{ports}}}
    real, real_ex = socket.socket.connect, socket.socket.connect_ex

    def is_closed(address):
        if not isinstance(address, tuple) or address[1] in OPEN:
            return False
        with open({log!r}, "a") as file:
            file.write(f"{{address[1]}}\\n")
        return True

    def connect(self, address):
        if is_closed(address):
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
        return real(self, address)

    def connect_ex(self, address):
        return errno.EHOSTUNREACH if is_closed(address) else real_ex(self, address)

    socket.socket.connect, socket.socket.connect_ex = connect, connect_ex
"""


def behind_a_firewall(lab: BaseLab, directory: Path, ports: Sequence[int]) -> dict[str, str]:
    """Return an environment in which a Python process reaches only these ports."""
    code = FIREWALL.format(ports=", ".join(map(str, ports)), log=str(directory / "refused"))
    (directory / "sitecustomize.py").write_text(textwrap.dedent(code))
    return {"PYTHONPATH": f"{directory}:{lab.env.get('PYTHONPATH', '')}"}


def refused_ports(directory: Path) -> set[int]:
    log = directory / "refused"
    return {int(line) for line in log.read_text().split()} if log.exists() else set()
