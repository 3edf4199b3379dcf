"""Fake Kafka nodes, ZooKeeper, metrics endpoints, shells and outputs."""
