"""Check every node before the first stop, and show what the roll will change."""
