"""A host that runs Kafka from an init script, for which systemd generates a unit.

A generated unit has `RemainAfterExit=yes`, so it stays active after its process exits. A start
command then does nothing, and exits with code 0.
"""

from collections.abc import Iterator

import pytest

from . import units
from .fleet import Fleet, Node

CRASH_ONCE_MARKER = "/etc/kafka/dies-once"
SCRIPT = f"""\
#!/bin/sh
### BEGIN INIT INFO
# Provides:          {units.BROKER}
# Required-Start:    $network
# Required-Stop:     $network
# Default-Start:     2 3 4 5
# Default-Stop:      0 1 6
# Short-Description: Apache Kafka
### END INIT INFO
pid="--pidfile /run/{units.BROKER}.pid"
case $1 in
start)
    if rm {CRASH_ONCE_MARKER} 2>/dev/null; then
        set -- /bin/false
    else
        set -- {units.START} -- /etc/kafka/server.properties
    fi
    start-stop-daemon --start --background --make-pidfile $pid --chuid kafka --startas "$@"
    ;;
stop) start-stop-daemon --stop --oknodo $pid --retry TERM/60/KILL/5 ;;
esac
"""


@pytest.fixture
def node(fleet: Fleet) -> Iterator[Node]:
    """Provide a broker that was started by its init script."""
    node = fleet.nodes[2]
    script = f"etc/init.d/{node.unit}"
    node.system.run(f"systemctl stop {node.unit}; rm /etc/systemd/system/{node.unit}.service")
    node.system.write(script, SCRIPT, mode=0o755)
    node.system.run(f"systemctl daemon-reload; systemctl start {node.unit}")
    fleet.wait_healthy()
    assert node.show("RemainAfterExit") == "yes"
    yield node
    node.system.run(f"systemctl stop {node.unit}; rm /{script}")


def test_start_is_retried_if_the_broker_crashes_but_its_unit_stays_active(
    fleet: Fleet, node: Node
) -> None:
    """The marker file makes the init script run /bin/false instead of Kafka, for one start only.
    systemd keeps the unit of an init script active even after its process exits. The tool must
    still notice the crash, and start the broker again."""
    node.system.write(CRASH_ONCE_MARKER.lstrip("/"), "")

    result = fleet.roll("--broker-ids", str(node.id))

    assert result.exit_code == 0, result.output
    assert node.system.run(f"test -e {CRASH_ONCE_MARKER} || echo gone") == "gone"
    assert "starting it again" in result.output
