"""Incidents for the tests of the outputs."""

from kafka_rolling_restart.incident import Incident, Instruction, Kind

ISOLATED = Incident(
    Kind.ISOLATED,
    "under-replicated",
    "DO NOT STOP broker 1 yet: no other replica is in sync",
    (1,),
    (Instruction("Undo the `change`"), Instruction("Stop it", "ctl stop --basic-auth me:hunter2")),
)
CRASH = Incident(
    Kind.CRASH, "broker-failed-again", "broker 2 crashed", (2,), (Instruction("Check its log"),)
)
