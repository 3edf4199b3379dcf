"""Run commands on a node's host, and inspect its processes. Only `ssh/` imports paramiko."""
