"""Install the oldest release of each library that setup.py allows, for tox's `oldest` steps."""

import subprocess
import sys

from packaging.requirements import Requirement

from tests.support.readers.requirements import requirements

EXTRAS = ("completion", "sasl")  # "kerberos" is left out, because it needs a compiler


def pin_to_lower_bound(requirement: Requirement) -> str:
    for specifier in requirement.specifier:
        if specifier.operator == ">=":
            return f"{requirement.name}=={specifier.version}"
    raise SystemExit(f"setup.py: {requirement} has no lower bound. Add one with >=")


if __name__ == "__main__":
    pins = [pin_to_lower_bound(requirement) for requirement in requirements(*EXTRAS).values()]
    print("installing", *pins, flush=True)
    sys.exit(subprocess.call([sys.executable, "-m", "pip", "install", "--quiet", *pins]))
