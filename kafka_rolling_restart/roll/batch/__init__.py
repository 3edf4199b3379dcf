"""Stop and start the brokers of a batch, with their tasks (steps 5.2 to 5.5 of the runbook)."""
