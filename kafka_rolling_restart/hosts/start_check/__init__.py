"""Ask Kafka on a node's host whether the node would start, and with which settings.

`check.py` sends `start_check.sh`, which runs the classes in `java/` with the node's own Java and
Kafka. `next_start.sh` asks systemd which properties file to check. `response.py` and `listeners.py`
interpret what the classes print.
"""
