"""The compiled classes that the package ships."""

import os
import zipfile

import pytest

from tests.tools.start_check_jar import JAR, JDK, compile_classes, find_javac


@pytest.mark.skipif(
    find_javac() is None and not os.environ.get("CI"), reason=f"JDK {JDK} is not installed"
)
def test_jar_matches_its_source():
    """If this fails, run `python -m tests.tools.start_check_jar`."""
    with zipfile.ZipFile(JAR) as jar:
        shipped_classes = {name: jar.read(name) for name in jar.namelist()}
    assert shipped_classes == compile_classes(find_javac())
