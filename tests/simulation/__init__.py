"""A simulated cluster that the tool's real code runs against.

It has brokers, hosts, metrics proxies, ZooKeeper or a KRaft quorum, and their faults. The
simulation starts at the wire: it provides the response of a node or ZooKeeper to each request, and
the effect of each command in a host's shell. Only metrics sources are replaced as a whole.

There is one clock, and all events run inside its sleep(). A `Schedule` describes how everything
behaves and which faults occur when. `World(schedule).run()` has the tool restart all brokers, and
then keeps the simulation running for a while without further faults. The true state is kept
separate from what the tool can observe, so that a test can compare the two.

- ``schedule``: how brokers, hosts and commands behave, and which faults occur when
- ``strategies``: Hypothesis strategies for random schedules
- ``clock``: simulated time, and the tool's threads that run on it
- ``servers``, ``metrics``, ``zookeeper``: the parts of a cluster in ZooKeeper mode
- ``machine``, ``ssh``, ``guard``: the hosts, the connections to them, and a model of `guard.sh`
- ``nodes``, ``quorum``, ``kraft``: the parts of a KRaft cluster, whose nodes respond to the tool's
  real registry
- ``background_load``: the background activity of a busy cluster that has no fault
- ``clients``, ``offsets``: producers, consumer groups, and the offsets that --watch-clients reads
- ``workloads``: a random mix of applications that start and stop on their own
- ``lock``: the tool's real lock, wrapped to record when it is held
- ``world``: assembles the cluster, injects the faults and runs the tool
- ``cli_world``: a world that runs real command lines, from option parsing to the resume command
- ``busy``: ready-made rolls under background load, and how much each load may slow a roll down
- ``min_isr``: how long partitions were under min ISR during a run
- ``records``: the true state when a command was sent, and when the run ended
"""
