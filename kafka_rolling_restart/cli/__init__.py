"""Parse the command line and the cluster file, and build the parts of a run from them. Only main
imports this package."""
