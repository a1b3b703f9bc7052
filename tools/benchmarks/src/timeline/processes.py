"""Reads the threads and descriptors of the named processes from /proc, and pairs the ends of their TCP connections."""

import os
from dataclasses import dataclass, field
from pathlib import Path

from . import TimelineError

TCP_LISTEN = "0A"
# A socket that listens on IPv6 shows an IPv4 peer with this prefix.
IPV4_MAPPED = "0000000000000000FFFF0000"


@dataclass(frozen=True)
class Socket:
    local: str
    remote: str
    listens: bool


@dataclass(frozen=True)
class Peer:
    """The other end of a connection."""

    process: str
    descriptor: int


@dataclass
class Process:
    name: str
    pid: int
    threads: dict[int, str] = field(default_factory=dict)
    files: set[int] = field(default_factory=set)
    sockets: dict[int, Socket] = field(default_factory=dict)
    peers: dict[int, Peer] = field(default_factory=dict)

    @property
    def listens(self) -> bool:
        return any(socket.listens for socket in self.sockets.values())


def inspect(name: str, pid: int) -> Process:
    folder = Path(f"/proc/{pid}")
    process = Process(name, pid)
    try:
        if f"\nTgid:\t{pid}\n" not in (folder / "status").read_text(errors="replace"):
            raise TimelineError(f"The id {pid} ({name}) belongs to a thread; give the id of its process.")
        read_threads(process, folder)
        read_descriptors(process, folder)
    except (FileNotFoundError, ProcessLookupError) as error:
        raise TimelineError(f"No process has the id {pid} ({name}).") from error
    except PermissionError as error:
        raise TimelineError(f"You have no permission to inspect process {pid} ({name}); run as root.") from error
    return process


def read_threads(process: Process, folder: Path) -> None:
    for tid in sorted(map(int, os.listdir(folder / "task"))):
        try:
            process.threads[tid] = (folder / f"task/{tid}/comm").read_text(errors="replace").strip()
        except (FileNotFoundError, ProcessLookupError):
            continue  # The thread has just ended.


def read_descriptors(process: Process, folder: Path) -> None:
    sockets = parse_sockets((folder / "net/tcp").read_text())
    if (folder / "net/tcp6").exists():
        sockets |= parse_sockets((folder / "net/tcp6").read_text())
    for link in (folder / "fd").iterdir():
        try:
            target = os.readlink(link)
        except FileNotFoundError:
            continue  # The process has just closed the descriptor.
        if target in sockets:
            process.sockets[int(link.name)] = sockets[target]
        elif link.is_file() and target.startswith("/"):
            process.files.add(int(link.name))


def parse_sockets(table: str) -> dict[str, Socket]:
    """Parses /proc/net/tcp. Each key has the form of a link in /proc/PID/fd."""
    sockets = {}
    for line in table.splitlines()[1:]:
        fields = line.split()
        local, remote = (address.removeprefix(IPV4_MAPPED) for address in fields[1:3])
        sockets[f"socket:[{fields[9]}]"] = Socket(local, remote, fields[3] == TCP_LISTEN)
    return sockets


def pair_sockets(processes: list[Process]) -> None:
    """Fills `peers` for each connection between two of the processes."""
    owners = {
        (socket.local, socket.remote): Peer(process.name, descriptor)
        for process in processes
        for descriptor, socket in process.sockets.items()
    }
    for process in processes:
        for descriptor, socket in process.sockets.items():
            if peer := owners.get((socket.remote, socket.local)):
                process.peers[descriptor] = peer
