"""Lists the trials. Each returns a report, or raises `Violation`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from ..lab import Lab
from ..volume import FORMATS, Format
from . import cgroups, disks, faults, memory, pause, takeover

LYING_DISK = "a disk that ignores flushes"


@dataclass(frozen=True)
class Trial:
    name: str
    summary: str
    # The fault that --plant-faults plants.
    fault: str
    run: Callable[[Lab], str]
    variant: str = ""


def on_each_format(name: str, summary: str, run: Callable[[Format, Lab], str]) -> list[Trial]:
    return [Trial(name, summary, LYING_DISK, partial(run, format), str(format)) for format in FORMATS]


TRIALS = [
    Trial(
        "faults",
        "three guests under load stay linearizable through kills, partitions, pauses and power cuts",
        LYING_DISK,
        faults.run,
    ),
    Trial("pause", "a paused leader confirms no outdated value and no ended lease", "lease reads", pause.run),
    *on_each_format("disks", "power cuts in writes, snapshots and installs lose no acknowledged write", disks.run),
    *on_each_format("takeover", "power cuts in the takeover of etcd's data lose no key", takeover.run),
    Trial("cgroups", "a node finds each limit of cgroup v2, and paces its writes", "hidden cgroups", cgroups.run),
    Trial("memory", "the mixes of tools/release/memory get no node of 256 MiB killed", "no memory budget", memory.run),
]
