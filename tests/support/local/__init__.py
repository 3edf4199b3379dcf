"""Real shells, terminals, processes and task files on this machine."""
