"""Wait between two batches: for health, for leaders, for locked-out clients, or for a person."""
