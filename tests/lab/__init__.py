"""A real Kafka cluster with SSH on loopback addresses, for the tests, the benchmarks and the demo.

with Lab(brokers=3) as lab:
    lab.hosts[1].service.start_mode = "fail"
    result = lab.run("--cluster-type", "lab", "--no-confirm")
    assert lab.observer.max_down_at_once() == 1
"""
