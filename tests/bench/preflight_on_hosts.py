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

THIS_CHECKOUT = str(Path(__file__).parents[2])
TRUST_STORE = Path(THIS_CHECKOUT, "tests/support/samples/stores/trust.p12")
PASSWORD = "hunter2"  # the password of `TRUST_STORE`


def hosts_cpu_s(lab):
    """Return the CPU time of all the SSH sessions that have ended."""
    time.sleep(1)  # let sshd reap the last session's process
    ticks = 0
    for host in lab.hosts:
        fields = Path(f"/proc/{host.sshd.pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[13]) + int(fields[14])  # the user and system time of reaped children
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(lab, checkout):
    cpu_before_s = hosts_cpu_s(lab)
    result = lab.run("-t", "lab", "--dry-run", cwd=lab.home, env={"PYTHONPATH": checkout})
    if result.exit_code != 0 or "earliest certificate expiry" not in result.output:
        raise RuntimeError(f"{checkout}: {result.output}")
    return (hosts_cpu_s(lab) - cpu_before_s) / len(lab.hosts)


def use_pkcs12(lab):
    for host in lab.hosts:
        keys = host.directory / "keys.p12"
        keys.write_bytes(as_pkcs12(lab.directory / f"broker-{host.id}.pem", PASSWORD))
        with (host.directory / "server.properties").open("a") as file:
            for name, location in (("keystore", keys), ("truststore", TRUST_STORE)):
                file.write(f"ssl.{name}.type=PKCS12\nssl.{name}.location={location}\n")
                file.write(f"ssl.{name}.password={PASSWORD}\n")


def main(other_checkout, turns="5"):
    ratios = []
    with KraftLab(controllers=1) as lab:
        for host in lab.hosts:
            host.service.reads_configuration = True
        for stores in ("PEM, unchanged", "PKCS12, just replaced"):
            if stores.startswith("PKCS12"):
                use_pkcs12(lab)
            seconds = {other_checkout: [], THIS_CHECKOUT: []}
            for turn in range(int(turns)):
                checkouts = list(seconds)
                if turn % 2:  # alternate which checkout goes first
                    checkouts.reverse()
                for checkout in checkouts:
                    seconds[checkout].append(measure(lab, checkout))
            other_s = median(seconds[other_checkout])
            this_s = median(seconds[THIS_CHECKOUT])
            ratios.append(this_s / other_s)
            print(
                f"{stores}: {this_s:.2f} s of CPU per host, {ratios[-1]:.2f} times "
                f"the other checkout's {other_s:.2f} s"
            )
    return 0 if is_within(max(ratios), limit=1.0) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
