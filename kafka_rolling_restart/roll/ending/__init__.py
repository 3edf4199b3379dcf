"""End a run: check its brokers one last time, and choose the exit code and the last lines."""
