"""Read the metrics of a node. Only this package knows the individual sources."""
