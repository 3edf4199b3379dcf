"""Cluster membership and the run lock. Only this package uses ZooKeeper and Kafka's protocol."""
