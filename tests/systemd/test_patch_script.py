"""The guide's patch-host script, with the real apt-get and a local repository of empty packages."""

import fcntl
import re
import threading

import pytest

from tests.support.readers.manual import recipe_block

SCRIPT = recipe_block("apt-get update")
APT_CONFIG = 'Dir::Etc::SourceList "/srv/repository/list";\nDir::Etc::SourceParts "-";\n'
ADD_TO_REPOSITORY = r"""set -e
cd /srv/repository
dpkg-deb --build package {file}
cat package/DEBIAN/control >> Packages
printf 'Filename: ./{file}\nSize: %s\nSHA256: %.64s\n\n' \
    "$(stat -c %s {file})" "$(sha256sum {file})" >> Packages
"""


class AptHost:
    def __init__(self, system):
        self.system = system
        self.names = set()
        self.output = ""
        system.write("srv/repository/apt.conf", APT_CONFIG)
        system.write("srv/repository/list", "deb [trusted=yes] file:/srv/repository ./\n")

    def offer(self, name, version, relations=""):
        self.names.add(name)
        control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: -\n"
        control += f"Description: -\n{relations}".strip()
        self.system.write("srv/repository/package/DEBIAN/control", f"{control}\n")
        self.system.run(ADD_TO_REPOSITORY.format(file=f"{name}-{version}.deb"))

    def install_outdated(self, name, relations=""):
        """Install version 1 of a package. The repository has only version 2."""
        self.system.run("cd /srv/repository && touch Packages && cp Packages Packages.before")
        self.offer(name, 1, relations.format(version=1))
        self.system.run(
            f"cd /srv/repository && dpkg -i {name}-1.deb && mv Packages.before Packages"
        )
        self.offer(name, 2, relations.format(version=2))

    def patch(self, script=SCRIPT):
        """Run the script, and return its exit code."""
        self.system.write("usr/local/sbin/patch-host", script, mode=0o755)
        command = "APT_CONFIG=/srv/repository/apt.conf /usr/local/sbin/patch-host 2>&1; echo $?"
        self.output = self.system.run(command, timeout=120)
        return int(self.output.split()[-1])

    def patch_while_locked(self, path):
        with (self.system.root / path).open("w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            threading.Timer(5.0, lock.close).start()
            return self.patch()

    @property
    def installed(self):
        packages = re.findall(r"^.i +(\S+) +(\S+)", self.system.run("dpkg --list"), re.MULTILINE)
        return {name: int(version) for name, version in packages if name in self.names}


@pytest.fixture
def host(systems):
    host = AptHost(systems.systems[1])
    host.install_outdated("kafka")
    host.install_outdated("other")
    yield host
    host.system.run(f"dpkg --force-hold --purge {' '.join(host.names)}; rm -r /srv/repository")


@pytest.mark.parametrize("held", ["", "kafka"], ids=["not held", "held by the operator"])
def test_script_waits_for_dpkg_and_keeps_kafka_as_it_is(host, held):
    if held:
        host.system.run(f"apt-mark hold {held}")

    assert host.patch_while_locked("var/lib/dpkg/lock-frontend") == 0, host.output

    assert "Waiting for cache lock" in host.output
    assert host.installed == {"kafka": 1, "other": 2}
    assert host.system.run("apt-mark showhold") == held


@pytest.mark.parametrize("lock", ["var/lib/apt/lists/lock", "var/cache/apt/archives/lock"])
def test_script_retries_if_another_job_holds_a_lock_of_apt(host, lock):
    assert host.patch_while_locked(lock) == 0, host.output

    assert f"Could not get lock /{lock}" in host.output
    assert host.installed == {"kafka": 1, "other": 2}


def test_script_works_for_a_tarball_without_the_line_that_names_the_package(host):
    host.system.run("dpkg --purge kafka")

    assert host.patch(re.sub(r".*dpkg-query.*\n", "", SCRIPT)) == 0, host.output

    assert host.installed == {"other": 2}


@pytest.mark.parametrize("is_known", [False, True], ids=["unknown", "known, but not installed"])
def test_wrong_package_name_upgrades_nothing(host, is_known):
    if is_known:  # dpkg-query then succeeds, and prints no version
        host.offer("wrong", 2)
        host.install_outdated("tools", "Suggests: wrong")
    before = host.installed

    assert host.patch(SCRIPT.replace("kafka", "wrong")) != 0, host.output

    assert host.installed == before


def test_metapackage_and_its_parts_stay_at_the_version_of_kafka(host):
    host.install_outdated("tools")
    host.install_outdated("platform", "Depends: kafka (= {version}), tools (= {version})")

    assert host.patch() == 0, host.output

    assert host.installed == {"kafka": 1, "tools": 1, "platform": 1, "other": 2}


def test_upgrade_that_would_remove_a_package_is_kept_back(host):
    host.install_outdated("tools")
    host.install_outdated("agent")
    host.offer("tools", 3, "Conflicts: agent\nReplaces: agent")

    assert host.patch() == 0, host.output

    assert "agent" in host.installed
    assert (host.installed["tools"], host.installed["other"]) == (1, 2)


def test_new_kernel_package_is_installed(host):
    host.install_outdated("kernel")
    host.offer("kernel-new", 3)
    host.offer("kernel", 3, "Depends: kernel-new")

    assert host.patch() == 0, host.output

    assert host.installed == {"kafka": 1, "other": 2, "kernel": 3, "kernel-new": 3}
