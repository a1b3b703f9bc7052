"""Runs `tools/release/memory` in a guest. Unlike version 1, cgroup v2 also charges a node for its sockets."""

import re

from src.processes import ServerError

from .. import Violation
from ..guest import Guest, GuestProcess
from ..lab import Lab

# Emulated clients are slow, so a guest gets fewer of them than a real machine, and no bound on their waits.
OPTIONS = "--sizes 256 --seconds 50 --connections 500 --memory-only"
# Small values would spend the guest's time on the number of keys, and leave the buffers empty.
MIXES = (
    # These clients make a node hold the most bytes for the least work.
    "--value-bytes 1000000 --target leader --kinds writer slow-writer stalled-get stalled-list",
    "--value-bytes 110000",
    "--value-bytes 30000",
)
MIX_DEADLINE_S = 900
# This node finds no limit. It keeps only the limit on the data, so that the check can fill it.
WITHOUT_BUDGET = """\
#!/bin/sh
export RAFTKV_NODE_DATA_MIB=102
exec /usr/bin/unshare -m sh -ec 'umount /sys/fs/cgroup; exec raftkv "$@"' - "$@"
"""
PEAK = re.compile(r"together (\d+) MiB")
# A full node without clients takes about 135 MiB.
LOADED_MIB_MIN = 150
EXCESS = re.compile(r"node\d has ended with status -9|node \d took \d+ MiB")


def run_mix(guest: Guest, options: str) -> str:
    command = f"python3 -u /usr/local/checkout/tools/release/memory {OPTIONS} {options}"
    check = GuestProcess(guest, f"export RAFTKV_CGROUP=/sys/fs/cgroup; exec {command}")
    status = check.wait(MIX_DEADLINE_S)
    report = "\n".join(line for line in check.output() if line.startswith(("==", "peaks", "--sizes")))
    if EXCESS.search(report):
        raise Violation(report)
    if status != 0:
        raise ServerError(f"the check has ended with status {status}\n{report}")
    if max(map(int, PEAK.findall(report))) < LOADED_MIB_MIN:
        raise ServerError(f"the clients have hardly loaded the nodes\n{report}")
    return report


def run(lab: Lab) -> str:
    guest = lab.boot_with_plain_disk(["-smp", "2"], memory_mib=3072)
    program = "/usr/local/bin/raftkv"
    if lab.plants_fault:
        program = "/tmp/raftkv"
        guest.run(f"cat >{program} <<'END'\n{WITHOUT_BUDGET}END\nchmod +x {program}")
    return "\n".join(
        run_mix(guest, f"--program {program} {mix} --seeds {lab.random.randrange(10**6)}") for mix in MIXES
    )
