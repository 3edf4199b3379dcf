"""Sample brokers and their progress, for the live view."""

from dataclasses import replace

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import Progress, Record, State, Step

BROKERS = tuple(Broker(number, f"kafka{number}") for number in (1, 2, 3))
PENDING = tuple(map(Record, BROKERS))
DONE = replace(PENDING[0], state=State.RESTARTED, stopped_at=1010, gone_at=1015, back_at=1040)
DONE = replace(DONE, healthy_at=1050, recovered_at=1100)
RESTARTING = replace(PENDING[1], state=State.RESTARTING, step=Step.STOPPING, stopped_at=1100)
WAITING = Progress(
    now=1000, began=1000, records=PENDING, step=Step.WAITING, step_began=1000, count=12
)
STOPPING = replace(
    WAITING,
    now=1110,
    records=(DONE, RESTARTING, PENDING[2]),
    step=Step.STOPPING,
    step_began=1100,
    brokers=(BROKERS[1],),
    rolling_since=1010,
)
