"""The resume command preserves the options of typical command lines from scripts and cron jobs."""

import shlex
from datetime import datetime, timezone
from typing import Any

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.resume import REPLACED, Call, resume_line

COMMAND_LINES = r"""
-t main -c us-east --discovery-base-path /srv/discovery
--bootstrap-server kafka.auth:9092 --command-config ~/admin.properties
-t main -b 3 1 12-14
-t main --exclude 7 9 --order rack
-t main --skip 2 --active-controller-for-last
--bootstrap-server 127.0.0.1:9092 --roles all --controllers-last --if-newer '/opt/a b'
-t main --no-confirm --stop-command 'stop {id}' --start-command='start {id}' --dry-run
-t main --process-pattern='k[.]K .*/{id}[.]p' --log-command 'tail "/my logs/x" $HOME'
-t main --task a --task-args '"it'"'"'s"' --task b --task-args=-f --task-timeout 5m
-t main --max-unavailable 3 --canary 1 --pause 5m --stop-after 06:00
-t main --check-interval 30s --check-count 3 --unhealthy-time-limit 15m --isr-margin 1
-t main --elect-preferred-leaders --during-reassignment wait --no-require-availability
-t main --watch-clients --ignore-clients 'batch-*,nightly report' --ignore-clients 'tmp-?'
-t main -vv --report roll.json --report-html=/tmp/r.html --notify 'cat >> $HOME/events'
-t main --ssh-config x --ssh-user ops --ssh-port 2222 --ssh-host '{host}.b' --ssh-timeout 9
--zookeeper zk-token:2181 --listener SSL --allow-hosts 'a*,b' --allow-hosts '[::1]'
--zookeeper 127.0.0.1 --jolokia-port 8778 --jolokia-prefix j/ --metrics-over-ssh
-t main --prometheus-name 'state=a_b{x="1",y="z z"}' --prometheus-name offline=c
-t main --jmxproxy-scheme https --jmxproxy-ca ca.pem --jmx-user 'you and me'
--zookeeper 127.0.0.1 --zookeeper-tls --zookeeper-user me --zookeeper-auth sasl
-t main --while-stopped 'apt-get install -y kafka=4.1.1' --reboot --check-command 'lag | grep 0'
-t main -qb1,2 --metrics-file k.prom --started-before 2h
-t main --ask-ssh-password --ask-sudo-password
--bootstrap-server 127.0.0.1:9092 --roles controllers --controller-metrics-port 8079
--bootstrap-server 127.0.0.1:9092 --roles all --controller-stop-command 'stop c'
-t main --metrics jmxproxy --jmxproxy-prefix 'j/{host}:1/' --allow-cached-metrics
-t main --jolokia-scheme https --jolokia-ca a.pem --jolokia-cert c.pem
-t main --prometheus-scheme https --prometheus-user me --metrics-timeout 9
--zookeeper 127.0.0.1 --zookeeper-ca a.pem --zookeeper-cert c.pem --zookeeper-key k.pem
"""


def non_default_options(argv: list[str]) -> dict[str, Any]:
    defaults = vars(parse(["-t", "main"]))
    options = vars(parse(argv))
    del options["typed"]  # the literal command line, which is not an option
    return {name: value for name, value in options.items() if value != defaults[name]}


def test_resume_command_keeps_all_options_except_the_broker_selection() -> None:
    started_at = datetime(2026, 11, 24, 3, tzinfo=timezone.utc)
    covered_options: set[str] = set()
    for line in COMMAND_LINES.strip().splitlines():
        argv = shlex.split(line)
        options = non_default_options(argv)
        covered_options |= options.keys()
        # REPLACED holds the options that a resume command omits or sets itself.
        expected_options = {name: value for name, value in options.items() if name not in REPLACED}

        call = Call(program="krr", typed=parse(argv).typed)
        _program, *resume_argv = shlex.split(resume_line(call, began=started_at, ids=[2, 3]))
        resume_options = non_default_options(resume_argv)

        assert resume_options.pop("broker_ids") == [2, 3]
        assert resume_options.pop("started_before") > 0
        assert resume_options.pop("until", None) == options.get("until")
        assert resume_options == expected_options

    # The sample command lines must exercise a broad range of options.
    assert len(covered_options) > 50
