"""Tests that restart Kafka on full Debian systems, each running its own systemd.

They verify against real systemd, not a stand-in, that the tool identifies a unit's process.
"""
