"""A person who follows printed steps, and the rules that those steps must keep.

The person sees only the text and the command of each step, and none of its other fields.
"""

import re

from kafka_rolling_restart.incident import Kind

# The words of the step that ends each cause.
FIXES = {
    Kind.DATA_LOSS: r"Restore log\.retention",
    Kind.NO_METADATA: r"elect another controller",
    Kind.ISOLATED: r"(?i)undo any change",
    Kind.LOCKOUT: r"(?i)find the cause in advertised|Clients were locked out of",
    Kind.MOVED: r"write listeners and advertised",
    Kind.CERTIFICATE: r"install a valid certificate",
    Kind.UNPROTECTED: r"Restore authorizer",
    Kind.CRASH: r"If a change is the cause",
    Kind.UNVERIFIED: r"check NOW that the properties file",
}
COVERS_LATER_STEPS = r"Follow the (other|next) steps only if"
OWN_CONDITION = r"Unless the consumers|If the followers"
WAIT = r"(?i)wait until .* back in the ISR"


class Person:
    """Follows steps in a ``cluster``, which has these members:

    - ``causes``: the pairs of a `Kind` and a broker ID that have not been fixed yet
    - ``down()``: the brokers that are not running, or not back in the ISR since their start
    - ``is_running(id)``, ``stop(id)``, ``start(id)`` and ``fix(kind)``
    - ``wait_for_isr()``, which returns whether that wait has ended
    """

    def __init__(self, cluster):
        self._cluster = cluster
        self._to_start = set()
        self._is_under_condition = False

    def follow(self, steps):
        cluster = self._cluster
        self._to_start = {
            broker_id for broker_id in cluster.down() if not cluster.is_running(broker_id)
        }
        for number, step in enumerate(steps, 1):
            print(f"{number}. {step.text}: {step.command}")
        for step in steps:
            self._follow(step)
        assert not self._to_start, "a broker that was down is not started outside any condition"
        assert cluster.wait_for_isr(), "the cluster does not recover after the last step"

    def _follow(self, step):
        cluster = self._cluster
        self._is_under_condition |= bool(re.search(COVERS_LATER_STEPS, step.text))
        for kind, words in FIXES.items():
            if re.search(words, step.text):
                cluster.fix(kind)
        if re.search(WAIT, step.text):
            assert cluster.wait_for_isr(), f"this wait cannot end: {step.text}"
        if command := re.search(r"kafka\S* (stop|start)'?$", step.command):
            host = re.match(r"ssh \D*(\d+)", step.command) or re.search(r"broker (\d+)", step.text)
            action = self._stop if command[1] == "stop" else self._start
            action(int(host[1]), step.text)

    def _stop(self, broker_id, text):
        cluster = self._cluster
        if not cluster.is_running(broker_id):
            return
        is_losing_data = (Kind.DATA_LOSS, broker_id) in cluster.causes
        is_excused = is_losing_data or "as far as min ISR allows" in text
        assert is_excused or not cluster.down() - {broker_id}, f"another broker is down: {text}"
        cluster.stop(broker_id)

    def _start(self, broker_id, text):
        cluster = self._cluster
        unfixed = [kind.name for kind, subject in cluster.causes if subject == broker_id]
        assert not unfixed, f"broker {broker_id} starts before the fix of {unfixed}: {text}"
        if not self._is_under_condition and not re.match(OWN_CONDITION, text):
            self._to_start.discard(broker_id)
        cluster.start(broker_id)
