"""Compare a preflight's CPU time on the hosts of a TLS cluster with that of another checkout.

    python -m tests.bench.preflight_on_hosts DIRECTORY [TURNS]

The checkouts take turns doing dry runs against the same real brokers, first with PEM stores and
then with PKCS12. Exits 1 if this checkout needs more CPU time.
"""

import os
import sys
import time
from pathlib import Path
from statistics import median

from tests.bench.harness import is_within
from tests.lab.kraft import KraftLab
from tests.support.samples.certificates import as_pkcs12

HERE = str(Path(__file__).parents[2])
TRUST_STORE = Path(HERE, "tests/support/samples/stores/trust.p12")
PASSWORD = "hunter2"  # the password of `TRUST_STORE`


def hosts_cpu_s(lab):
    """Return the CPU time of all the SSH sessions that have ended."""
    time.sleep(1)  # let sshd reap the last session's process
    ticks = 0
    for host in lab.hosts:
        fields = Path(f"/proc/{host.sshd.pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[13]) + int(fields[14])
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(lab, checkout):
    before = hosts_cpu_s(lab)
    finished = lab.run("-t", "lab", "--dry-run", cwd=lab.home, env={"PYTHONPATH": checkout})
    if finished.exit_code != 0 or "earliest certificate expiry" not in finished.output:
        raise RuntimeError(f"{checkout}: {finished.output}")
    return (hosts_cpu_s(lab) - before) / len(lab.hosts)


def use_pkcs12(lab):
    for host in lab.hosts:
        keys = host.directory / "keys.p12"
        keys.write_bytes(as_pkcs12(lab.directory / f"broker-{host.id}.pem", PASSWORD))
        with (host.directory / "server.properties").open("a") as file:
            for name, location in (("keystore", keys), ("truststore", TRUST_STORE)):
                file.write(f"ssl.{name}.type=PKCS12\nssl.{name}.location={location}\n")
                file.write(f"ssl.{name}.password={PASSWORD}\n")


def main(other, turns="5"):
    ratios = []
    with KraftLab(controllers=1) as lab:
        for host in lab.hosts:
            host.service.reads_configuration = True
        for stores in ("PEM, unchanged", "PKCS12, just replaced"):
            if stores.startswith("PKCS12"):
                use_pkcs12(lab)
            seconds = {other: [], HERE: []}
            for turn in range(int(turns)):
                for checkout in list(seconds)[:: -1 if turn % 2 else 1]:
                    seconds[checkout].append(measure(lab, checkout))
            old, new = median(seconds[other]), median(seconds[HERE])
            ratios.append(new / old)
            print(f"{stores}: {new:.2f} s per host instead of {old:.2f} s, {new / old:.2f} times")
    return int(not is_within(max(ratios), 1.0))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
