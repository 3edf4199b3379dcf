"""Kafka's sample properties file, and an operator's file that was made by editing it."""

# The lines of config/server.properties that Kafka 3 and 4 have in common.
KAFKA_SAMPLE_FILE = {
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.send.buffer.bytes": "102400",
    "socket.receive.buffer.bytes": "102400",
    "socket.request.max.bytes": "104857600",
    "log.dirs": "/tmp/kafka-logs",
    "num.partitions": "1",
    "num.recovery.threads.per.data.dir": "1",
    "offsets.topic.replication.factor": "1",
    "log.retention.hours": "168",
    "log.retention.check.interval.ms": "300000",
}
OPERATOR_FILE = KAFKA_SAMPLE_FILE | {
    "log.dirs": "/data/1",
    "offsets.topic.replication.factor": "3",
    "log.retention.hours": "720",
}
