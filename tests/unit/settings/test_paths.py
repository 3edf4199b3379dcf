"""Reading the files that an operator specifies, up to a size limit."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.paths import MIB, read_limited
from tests.support.samples.certificates import CertificateAuthority


def test_a_file_at_the_limit_is_read_and_one_more_byte_is_refused(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"x" * MIB)
    assert read_limited(path, MIB, code="some-code") == b"x" * MIB

    with pytest.raises(UsageError, match=f"^{path}: the file exceeds the") as error:
        read_limited(path, MIB - 1, code="some-code")
    assert error.value.code == "some-code"


def test_an_endless_file_is_refused():
    with pytest.raises(UsageError, match="^--option: the file exceeds the 1 MiB limit"):
        read_limited(Path("/dev/zero"), MIB, code="some-code", where="--option")


def test_a_pipe_is_read():
    reader, writer = os.pipe()
    os.write(writer, b"content")
    os.close(writer)
    with os.fdopen(reader):
        assert read_limited(Path(f"/dev/fd/{reader}"), MIB, code="some-code") == b"content"


SCRIPT_WITHOUT_MEMFD = """
import os, sys
vars(os).pop("memfd_create", None)
from kafka_rolling_restart.output.notify import call_command
from kafka_rolling_restart.settings.tls import load_tls
print(load_tls("--jmxproxy", None, sys.argv[1], None).has_cert)
print(call_command("cat; exit 1", "", b"event", 60.0)[1])
"""


def test_keys_and_notifications_work_in_a_python_without_memfd_create(tmp_path):
    """The script removes `os.memfd_create`, and then loads a TLS key and runs a --notify command.

    It prints "True" if the key was loaded. It then prints the output of the command, which echoes
    its input, "event".
    """
    command = [
        sys.executable,
        "-c",
        SCRIPT_WITHOUT_MEMFD,
        str(CertificateAuthority(tmp_path).issue("client")),
    ]
    assert subprocess.check_output(command, text=True) == "True\nevent\n"
