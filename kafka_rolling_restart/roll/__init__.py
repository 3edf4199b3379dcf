"""The state of a rolling restart; each directory here holds one of its steps."""
