"""Verify the settings and certificates that a start will read, and what it has read."""
