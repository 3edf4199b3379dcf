"""Ready-made simulated clusters and schedules, built on `tests/simulation`."""
