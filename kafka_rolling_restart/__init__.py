"""Restart every broker of a Kafka cluster, one at a time, over SSH."""

__version__ = "1.11.5"
