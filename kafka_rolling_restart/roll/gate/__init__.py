"""The checks right before a stop. ``run_checks.py`` has their table."""
