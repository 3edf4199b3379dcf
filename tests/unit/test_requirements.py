"""An install must not pick a release of a library that is untested, or known not to work."""

from importlib.metadata import version

import pytest
from packaging.version import Version

from tests.support.readers.requirements import requirements


@pytest.mark.parametrize(
    ("name", "untested"), [("kafka-python", "3.1"), ("kazoo", "2.12"), ("paramiko", "5.2")]
)
def test_only_tested_releases_are_allowed(name: str, untested: str) -> None:
    """The tool uses private names of these libraries, so setup.py must exclude newer releases."""
    allowed_versions = requirements()[name].specifier
    assert Version(version(name)) in allowed_versions
    assert Version(untested) not in allowed_versions


def test_cryptography_that_cannot_open_an_encrypted_ssh_key_is_excluded() -> None:
    assert Version("44.0.3") not in requirements()["cryptography"].specifier
