"""--health: the rules of a roll, applied to a cluster without restarting anything."""
