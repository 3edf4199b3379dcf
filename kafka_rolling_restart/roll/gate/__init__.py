"""Check right before a stop that it is safe, by the table in ``run_checks.py``."""
