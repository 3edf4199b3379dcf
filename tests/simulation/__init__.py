"""A simulated cluster for the tool's own code: brokers, hosts, proxies, ZooKeeper or a metadata
quorum, and their faults. It begins at the wire: what a node or ZooKeeper answers to one question,
and what the shell of a host does with a command. Only metrics are simulated as a whole.

There is one clock, and whatever happens happens in its sleep(). A `Schedule` says how everything
behaves and what goes wrong when; `World(schedule).run()` lets the tool restart all the brokers, and
then the world goes on for a while without further faults. What is true is kept apart from what the
tool can see, so that a test can hold one against the other.

- ``schedule``: how brokers, hosts and commands behave, and what goes wrong when
- ``strategies``: random schedules
- ``clock``: time, and the tool's threads on it
- ``servers``, ``metrics``, ``zookeeper``: what a cluster with ZooKeeper is made of
- ``machine``, ``ssh``, ``guard``: the hosts, the connections to them, and what `guard.sh` does
- ``nodes``, ``quorum``, ``kraft``: the same of a cluster without ZooKeeper, whose nodes answer the
  tool's own registry
- ``weather``: what goes on in a busy cluster that has no fault
- ``clients``, ``offsets``: producers and consumer groups, and what --watch-clients reads of them
- ``lock``: the tool's own, and what the world notes of it
- ``world``: all of it together, its faults, and the tool at work on it
- ``min_isr``: how long partitions were under min ISR during a run
- ``records``: what was true when a command was sent, and when the run ended
"""
