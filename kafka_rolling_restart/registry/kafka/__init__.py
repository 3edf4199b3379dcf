"""A client for Kafka's protocol. It turns the responses of nodes into the types of `model`."""
