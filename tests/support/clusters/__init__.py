"""Options and assertions for the real rolls in `tests/lab` and `tests/systemd`."""
