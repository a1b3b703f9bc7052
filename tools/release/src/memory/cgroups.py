"""Limits the memory of a process with a cgroup of version 1 or 2, and measures the memory that the kernel can't drop."""

import os
import re
import subprocess
import time
from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
SAMPLE_INTERVAL_S = 0.2
# A line of ss: the local port, the inode, and the received, reserved and unsent memory.
SOCKET = re.compile(r"^\S+ +\d+ +\d+ +\S+:(\d+) .*?ino:(\d+).*?skmem:\(r(\d+),.*?,f(\d+),w(\d+)", re.MULTILINE)


@dataclass(frozen=True)
class Usage:
    process_bytes: int
    socket_bytes: int
    at_s: float = field(default_factory=time.monotonic)


def parent_cgroup() -> Path:
    if named := os.environ.get("RAFTKV_CGROUP"):
        return Path(named)
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return ROOT / "memory" / own["memory"].lstrip("/") if "memory" in own else ROOT / own[""].lstrip("/")


def signed(size: str) -> int:
    """The reserved memory can be negative for a moment, and ss prints it as an unsigned number."""
    return (int(size) + (1 << 31)) % (1 << 32) - (1 << 31)


def list_sockets() -> list[tuple[int, str, int]]:
    """The local port, the name in /proc, and the memory of each TCP socket."""
    text = subprocess.run(["ss", "-tmneHO"], capture_output=True, text=True, check=True).stdout
    return [(int(port), f"socket:[{inode}]", sum(map(signed, sizes))) for port, inode, *sizes in SOCKET.findall(text)]


class Cgroup:
    def __init__(self, name: str, limit_bytes: int, cleanup: ExitStack) -> None:
        self.folder = parent_cgroup() / f"raftkv-memory-{os.getpid()}-{name}"
        self.folder.mkdir()
        cleanup.callback(self.folder.rmdir)
        self.charges_sockets = (self.folder / "cgroup.controllers").exists()
        (self.folder / ("memory.max" if self.charges_sockets else "memory.limit_in_bytes")).write_text(str(limit_bytes))
        swap = self.folder / ("memory.swap.max" if self.charges_sockets else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")

    def launcher(self) -> list[str]:
        """The words before a command that runs in this cgroup."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs")]

    def usage(self, ports: Collection[int], sockets: list[tuple[int, str, int]]) -> Usage:
        """The `ports` find the sockets that the process has closed, or has not accepted yet."""
        stat = dict(line.split() for line in (self.folder / "memory.stat").read_text().splitlines())
        if self.charges_sockets:
            return Usage(int(stat["anon"]), int(stat["sock"]))
        files = self.open_files()
        return Usage(int(stat["rss"]), sum(size for port, name, size in sockets if port in ports or name in files))

    def open_files(self) -> set[str]:
        names = set()
        for pid in (self.folder / "cgroup.procs").read_text().split():
            # Both the process and its files may vanish meanwhile.
            with suppress(OSError):
                for number in os.listdir(f"/proc/{pid}/fd"):
                    with suppress(OSError):
                        names.add(os.readlink(f"/proc/{pid}/fd/{number}"))
        return names


def sample(
    cgroups: Mapping[int, Cgroup], ports: Mapping[int, Collection[int]], end_mark: Path
) -> dict[int, list[Usage]]:
    """Measures each node until the file `end_mark` exists."""
    samples: dict[int, list[Usage]] = {node: [] for node in cgroups}
    while True:
        sockets = list_sockets()
        for node, cgroup in cgroups.items():
            samples[node].append(cgroup.usage(ports[node], sockets))
        if end_mark.exists():
            return samples
        time.sleep(SAMPLE_INTERVAL_S)
