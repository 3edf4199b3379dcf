"""Sample values and files, and data that was recorded from Kafka or a release."""
