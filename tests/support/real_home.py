"""Detect unit tests that open the SSH files of the user who runs them."""

import os
import pwd
import sys

import pytest


class RealHome:
    """Monitors ``open`` for the life of the process, with an audit hook.

    Like ssh, the tool takes the home directory from passwd, unless HOME has a .ssh directory.
    """

    def __init__(self) -> None:
        homes = [account.pw_dir for account in pwd.getpwall() if account.pw_uid == os.getuid()]
        self._directories = tuple(os.path.join(home, ".ssh/") for home in homes)
        self._opened: list[str] = []
        sys.addaudithook(self._audit_hook)

    def check(self) -> None:
        """Fail the test if such a file was opened since the last call."""
        opened = self._opened
        self._opened = []
        if opened:
            pytest.fail(f"this test opened {opened[0]}: create .ssh in its HOME", pytrace=False)

    def _audit_hook(self, event: str, arguments: tuple[object, ...]) -> None:
        if event == "open" and str(arguments[0]).startswith(self._directories):
            self._opened.append(str(arguments[0]))
