"""Code that several test files share. docs/development/contributing.rst says which world to use.

- ``worlds``: Ready-made simulated clusters and schedules, built on `tests/simulation`.
- ``fakes``: Fake Kafka nodes, ZooKeeper, metrics endpoints, a name server, shells and outputs.
- ``samples``: Sample values and files, and data that was recorded from Kafka or a release.
- ``readers``: Parsers for the tool's last lines, its reports and its manual.
- ``local``: Real shells, terminals, processes and task files on this machine.
- ``clusters``: Options, reports and assertions for the rolls in `tests/lab` and `tests/systemd`.
- ``person``: Follows printed steps, and checks the rules of their order.
- ``strict``: Makes simulated objects and fakes reject attributes that they do not declare.
- ``effort``: How many seeds and variants a test tries, by default and with ``KRR_FULL=1``.
- ``real_home``: Fails a unit test that opens the SSH files of the user who runs it.
- ``sleeps``: Fails a unit test that sleeps for too long.
"""
