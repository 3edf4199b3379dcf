"""Compile the start check, and write the jar that the package ships.

Run ``python -m tests.tools.start_check_jar`` after changing a Java file. It needs JDK 17: other
versions of javac produce other bytes, and the tests compare them.
"""

import os
import subprocess
import tempfile
import zipfile
from pathlib import Path

import kafka_rolling_restart

DIRECTORY = Path(kafka_rolling_restart.__file__).parent / "hosts" / "start_check"
JAR = DIRECTORY / "start-check.jar"
JDK = "17"


def find_javac() -> Path | None:
    directories = [*Path("/usr/lib/jvm").glob("*/bin"), *os.get_exec_path()]
    for javac in (Path(directory, "javac") for directory in directories):
        release = javac.resolve().parents[1] / "release"
        if javac.exists() and release.exists() and f'JAVA_VERSION="{JDK}' in release.read_text():
            return javac
    return None


def compile_classes(javac: Path) -> dict[str, bytes]:
    """Return the content of each class file, by its name."""
    sources = sorted(DIRECTORY.glob("java/*.java"))
    with tempfile.TemporaryDirectory() as directory:
        options = ["--release", "8", "-g:none", "-Xlint:all,-serial", "-Werror", "-d", directory]
        subprocess.run([javac, "-J-XX:TieredStopAtLevel=1", *options, *sources], check=True)
        return {file.name: file.read_bytes() for file in sorted(Path(directory).iterdir())}


def main() -> None:
    javac = find_javac()
    if javac is None:
        raise SystemExit(f"JDK {JDK} is not installed.")
    classes = compile_classes(javac)
    with zipfile.ZipFile(JAR, "w") as jar:
        for name, content in classes.items():
            jar.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED, compresslevel=9)


if __name__ == "__main__":
    main()
