"""The log records that --verbose shows. Loggers are global, so some tests use a subprocess."""

import logging
import signal
import socket
import subprocess
import sys
from queue import Queue

from kazoo.protocol.serialization import Auth, Connect

from kafka_rolling_restart.output.logs import Bridge
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.text import masked
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.sockets import listening

SECRET = "hunter2"
LOGGING_PROGRAM = """
import logging, sys, warnings
from kafka_rolling_restart.output import logs
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Writer

logging.basicConfig(level=logging.DEBUG)  # as a task may do
verbose = int(sys.argv[1])
report = Report(Writer(PlainScreen()), verbose)
logs.listen(report, verbose)
names = "kafka_rolling_restart.hosts.ssh kazoo.client paramiko.transport urllib3.connectionpool"
names += " kafka.net asyncio"
for name in names.split():
    logging.getLogger(name).debug("a detail of %s", name)
    logging.getLogger(name).error("an error of %s", name)
    logging.getLogger(name).debug("%d of %s", "no number")
warnings.warn("a library is old", DeprecationWarning)
report.close()
"""


def log_record(message: str, *arguments: object, name: str = "kazoo.client") -> logging.LogRecord:
    return logging.LogRecord(name, logging.DEBUG, "file", 1, message, arguments, None)


def logged_lines(*records: logging.LogRecord, verbose: int = 2) -> list[str]:
    writer = CapturedOutput()
    bridge = Bridge(Report(writer, verbose))
    for record in records:
        bridge.handle(record)
    return writer.lines


def log_in_subprocess(verbose: int) -> tuple[str, str]:
    completed = subprocess.run(
        [sys.executable, "-c", LOGGING_PROGRAM, str(verbose)],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    return completed.stdout, completed.stderr


KAZOO_REQUEST = "Sending request(xid=1): {}"  # as kazoo logs it
TEXTS_WITH_SECRET = [
    KAZOO_REQUEST.format(Auth(0, "digest", f"user:{SECRET}")),
    KAZOO_REQUEST.format(Auth(0, "digest", f"us'er:x,{SECRET}")),
    KAZOO_REQUEST.format(Auth(0, "digest", f"us'er:\"x {SECRET}".encode())),
    KAZOO_REQUEST.format(Connect(0, 0, 10000, 0, b"\x01\x02" + SECRET.encode(), None)),
    *f"""
Starting new HTTP connection (1): http://user:{SECRET}@n1:9090
Retrying: http://user:p@{SECRET}@n1:9090/jmxproxy
Proxy https://{SECRET}@proxy:3128
header {{'Authorization': 'Basic {SECRET}'}}
Authorization: Bearer {SECRET}
auth={SECRET}
Password: {SECRET}
passphrase = '{SECRET}'
"token": "{SECRET}"
`TOKEN={SECRET} service kafka stop`: exit 0
`restart --password {SECRET} --now`: exit 0
`restart --api-token '{SECRET} x'`: exit 0
curl -fsS -u ops:{SECRET} https://grafana/api/alerts
curl --user 'ops:{SECRET}' https://grafana/api/alerts
curl -su ops:{SECRET} https://api
curl -sSu 'ops:{SECRET} x' https://api
curl -fsSuops:{SECRET} https://api
curl -u {SECRET}: https://api
curl -u "$USER":"{SECRET}" https://api
curl -u ops:'{SECRET}' https://api
curl -u 'ops:{SECRET}
sh -c 'curl -u '"'"'ops:{SECRET}'"'"' https://api'
curl --user=ops:{SECRET} https://api
curl --proxy-user "ops:{SECRET}" https://api
curl -U ops:{SECRET} https://api
curl -omenu -H 'Accept: a; q=1 | b' 'https://api?a=1&b=2' -u ops:{SECRET}
curl --oauth2-bearer {SECRET} https://api
curl -H 'Authorization: Bearer {SECRET}' https://api
Command '['curl', '-su', 'ops:{SECRET}']' returned non-zero exit status 22.
wget --user=ops --password={SECRET} https://api
wget --http-password {SECRET} https://api
mysql -u root -p{SECRET} -e 'select 1'
mysqldump -uroot '-p{SECRET}' kafka
MYSQL_PWD={SECRET} mysql kafka
sshpass -p {SECRET} ssh -p 22 n1
sshpass -p'{SECRET} x' ssh n1
PGPASSWORD={SECRET} psql kafka
psql postgresql://ops:{SECRET}@db/kafka
curl -H 'Authorization: GenieKey {SECRET}' https://api.opsgenie.com/v2/alerts
curl -H 'Authorization: Token token={SECRET}' https://api
curl 'https://127.0.0.1/keys?sv=2024&sig={SECRET}'
curl -H 'DD-API-KEY: {SECRET}' https://api
AWS_SECRET_ACCESS_KEY={SECRET} aws cloudwatch
alert --api-key {SECRET}
curl 'https://api/?apikey={SECRET}'
env SECRET_KEY={SECRET} hook
env ENCRYPTION_KEY={SECRET} hook
PlainLoginModule required user_admin="{SECRET}";
hook password=ab,{SECRET}
hook password=ab;c){SECRET}
hook password=ab'{SECRET}'
hook password=ab\\ {SECRET}
hook --token 'ab {SECRET}
hook -d "{{\\"password\\": \\"ab {SECRET}\\"}}"
hook -d "{{\\"password\\":\\"ab\\\\\\" {SECRET}\\"}}"
""".strip().splitlines(),
    f"hook --token \\\n    {SECRET}",
    f"ssl.key.password=\\\n    {SECRET}",
    f"ssl.key.password=ab\\\r\n    {SECRET}",
    f"ssl.key.password='ab\\\n    cd {SECRET}'",
    f"password: >-\n    {SECRET}",
    f"curl -u \\\n    ops:{SECRET} https://api",
]
TEXT_WITHOUT_SECRETS = """
userauth is OK
Authentication (publickey) successful!
Auth banner: b'welcome'
http://n1:9090 "GET /jmxproxy/localhost:9099/kafka.server:type=KafkaServer HTTP/1.1" 200 None
ssh root@n1 port 22: `sh -c 'echo process: $(ps -o etimes= -p 100; echo $?)'`: exit 0
Auth secret manager not found
krr --ask-sudo-password --zookeeper-auth sasl --broker-ids 3,5
docker run -u 1000:1000 kafka:4.1 --ssl-key FILE
key: value
curl --negotiate -u : https://api:443 -X PUT -XPUT -o menu
curl -su ops https://api:443
mysql -u root -p kafka
PWD=/root sshpass -e ssh -p 22 n1
SSH_KEY=/root/id PASSWORD_FILE=/root/pw user_id=3
NAME ALL=(kafka) NOPASSWD: /bin/sh
"""


def test_secrets_are_masked_and_other_text_is_unchanged() -> None:
    for text in TEXTS_WITH_SECRET:
        masked_text = masked(text)
        assert SECRET in text, text
        assert SECRET not in masked_text, text
        assert "***" in masked_text, text
        if not text.startswith("auth="):  # that text has nothing before the credentials
            assert masked_text[:5] == text[:5], text  # the text before the secret is kept
    assert masked(TEXT_WITHOUT_SECRETS) == TEXT_WITHOUT_SECRETS


def test_a_record_is_one_line_with_the_name_of_its_library_and_no_secret() -> None:
    lines = logged_lines(
        log_record("Sending request(xid=%s): %s", 1, Auth(0, "digest", f"user:{SECRET}")),
        log_record("logged in\nafter 0.10 s", name="kafka_rolling_restart.hosts.ssh"),
        log_record("%d and %d", "no number"),  # a record that cannot be formatted is skipped
        log_record("next"),
    )
    request = "Sending request(xid=1): Auth(auth_type=0, scheme='digest', auth=***)"
    assert [line.partition(" DEBUG ")[2] for line in lines] == [
        f"kazoo.client: {request}\n",
        "ssh: logged in after 0.10 s\n",
        "kazoo.client: next\n",
    ]


def test_verbose_logs_the_tool_and_double_verbose_adds_libraries() -> None:
    """The subprocess logs a detail and an error to the tool's ssh logger and to five libraries."""
    assert log_in_subprocess(verbose=0) == ("", "")

    stdout, stderr = log_in_subprocess(verbose=1)
    assert [line.split(" ", 2)[2] for line in stdout.splitlines()] == [
        "ssh: a detail of kafka_rolling_restart.hosts.ssh",
        "ssh: an error of kafka_rolling_restart.hosts.ssh",
    ]
    assert stderr == ""

    stdout, stderr = log_in_subprocess(verbose=2)
    assert stdout.count("a detail of ") == stdout.count("an error of ") == 6  # one per logger
    assert "DEBUG paramiko.transport: a detail of paramiko.transport\n" in stdout
    assert stderr == ""


def test_failing_libraries_print_nothing() -> None:
    """kazoo warns whenever ZooKeeper disconnects, but stderr gets only the tool's final line."""
    disconnections: Queue[None] = Queue()

    def hang_up(connection: socket.socket) -> None:
        connection.close()
        disconnections.put(None)

    with listening(hang_up) as port:
        arguments = ["--zookeeper", f"127.0.0.1:{port}", "--no-confirm", "--quiet"]
        command = [sys.executable, "-m", "kafka_rolling_restart", *arguments]
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        ) as process:
            for _ in range(5):
                disconnections.get(timeout=30)
            process.send_signal(signal.SIGTERM)
            stdout, stderr = process.communicate(timeout=30)
    # Exit code 143 means SIGTERM.
    assert (process.returncode, stdout, stderr.count("\n")) == (143, "", 1), stderr
    assert f" ERROR 127.0.0.1:{port}: interrupted by SIGTERM" in stderr
