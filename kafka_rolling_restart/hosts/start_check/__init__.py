"""Ask Kafka on a node's host whether the node would start, and with which settings.

`check.py` sends `start_check.sh`, which runs the classes in `java/` with the node's own Java and
Kafka. `next_start.sh` asks systemd which properties file to check. `unit_needs.sh` checks what
systemd needs for the start, and `unit_launch.sh` the unit's user, start script, Java and JVM
options. `compression.sh` checks the room for the compression libraries. The other modules interpret
what they print, beginning with `response.py`.
"""
