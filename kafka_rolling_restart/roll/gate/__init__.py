"""What is asked right before a stop. ``rules/gate.py`` has the table."""
