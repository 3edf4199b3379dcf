"""Refuse or stop a broker that would lose data, because of a lost line or an empty directory."""
