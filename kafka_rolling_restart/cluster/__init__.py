"""Read the cluster, remember what it showed, and judge its health. This layer knows no roll."""
