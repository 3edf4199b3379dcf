"""Notice and explain what goes wrong in the cluster: crashes, outages and stalled clients."""
