"""Three nodes on loopback, each in its own cgroup, and their data."""

import base64
import json
import re
import socket
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from random import Random

from src.processes import DEADLINE_S, HOST, Processes, ServerError

from .cgroups import Cgroup
from .protocols import resp_command

MIB = 1 << 20
NODES = (1, 2, 3)
FULL_SHARE = 0.9
LARGE_BYTES = 1_000_000
PREFIX = b"k/"
# Large writers replace these keys, so that a nearly full store admits their writes.
LARGE_KEYS = [b"k/large/%d" % number for number in range(8)]
WATCHED_KEY = b"k/watched"
MODERATE_KEY = b"moderate"
# The load can keep a node from the processor for seconds. That must not cost the leader.
TIMEOUTS = ["--election-timeout-min-ms=5000", "--election-timeout-max-ms=8000"]
TRANSFER_MESSAGE = "the state is that of another node's snapshot"


def read_metric(port: int, name: str) -> float:
    with closing(HTTPConnection(HOST, port, timeout=DEADLINE_S)) as connection:
        connection.request("GET", "/metrics")
        line = re.search(rf"^{name} (\S+)", connection.getresponse().read().decode(), re.MULTILINE)
    if line is None:
        raise ServerError(f"the node has no metric {name}")
    return float(line[1])


class Values:
    """Values that hardly compress, and that the line protocol can carry."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.pool = base64.b64encode(self.random.randbytes(48 * MIB))

    def take(self, size: int) -> bytes:
        start = self.random.randrange(len(self.pool) - size)
        return self.pool[start : start + size]


class Cluster:
    def __init__(self, program: Path, memory_mib: int, folder: Path, cleanup: ExitStack) -> None:
        self.program = program
        self.folder = folder
        self.cgroups = {node: Cgroup(str(node), memory_mib * MIB, cleanup) for node in NODES}
        self.processes = Processes(folder, cleanup)
        self.ports = {node: self.processes.reserve_port() for node in NODES}
        self.http_ports = {node: self.processes.reserve_port() for node in NODES}

    def start(self, node: int) -> None:
        options = [
            f"--id={node}",
            f"--listen={HOST}:{self.ports[node]}",
            f"--http={HOST}:{self.http_ports[node]}",
            f"--data-dir=data{node}",
            *(f"--peer={peer}={HOST}:{port}" for peer, port in self.ports.items()),
        ]
        self.processes.spawn(f"node{node}", *self.cgroups[node].launcher(), self.program, "node", *options, *TIMEOUTS)

    def ask(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        servers = ",".join(f"{HOST}:{port}" for port in self.ports.values())
        command = [str(self.program), *arguments, f"--server={servers}", "--timeout-ms=60000"]
        return subprocess.run(
            command,
            capture_output=True,
            text=True,
            cwd=self.folder,
            env=self.processes.environment,
            timeout=DEADLINE_S,
            check=False,
        )

    def await_leader(self) -> int:
        status = self.ask("status", "--wait", "--json")
        if status.returncode != 0:
            raise ServerError(f"the cluster has no leader: {status.stderr}")
        return int(json.loads(status.stdout)["leader"]["id"])

    def data_share(self, node: int) -> float:
        port = self.http_ports[node]
        return read_metric(port, "raftkv_data_bytes") / read_metric(port, "raftkv_data_limit_bytes")

    def log(self, node: int) -> str:
        return (self.folder / f"node{node}.log").read_text(errors="replace")

    def deaths(self) -> list[str]:
        ended = {name: process.poll() for name, process in self.processes.running.items()}
        return [f"{name} has ended with status {status}" for name, status in ended.items() if status is not None]


class Store:
    """Writes the ordinary keys, in batches of at most 1 MB."""

    def __init__(self, cluster: Cluster, node: int, value_bytes: int, values: Values) -> None:
        self.cluster = cluster
        self.node = node
        self.value_bytes = value_bytes
        self.values = values
        self.batches = 0
        # This node may close its clients while it replaces its data.
        self.receiver: int | None = None

    def batch(self, number: int) -> list[bytes]:
        """The words of a Redis command."""
        count = min(1000, LARGE_BYTES // self.value_bytes)
        keys = (b"%s%08d" % (PREFIX, number * count + offset) for offset in range(count))
        return [b"MSET", *(word for key in keys for word in (key, self.values.take(self.value_bytes)))]

    def write(self, words: Sequence[bytes]) -> None:
        def is_written() -> bool:
            with socket.create_connection((HOST, self.cluster.ports[self.node]), DEADLINE_S) as connection:
                connection.sendall(resp_command(*words))
                return connection.recv(1) == b"+"

        self.cluster.processes.wait("the cluster takes a write", is_written)

    def write_large_keys(self) -> None:
        for key in (*LARGE_KEYS, WATCHED_KEY, MODERATE_KEY):
            self.write([b"SET", key, self.values.take(LARGE_BYTES)])

    def fill(self) -> None:
        self.write_large_keys()
        while self.cluster.data_share(self.node) < FULL_SHARE:
            self.write(self.batch(self.batches))
            self.batches += 1

    def leave_behind(self, follower: int) -> None:
        """Stops `follower`, and truncates the others' logs.

        A node keeps its log back to its second newest snapshot. The leader keeps it for four more snapshots, while it has
        heard the follower within the election timeout.
        """
        self.cluster.processes.stop(f"node{follower}")
        self.receiver = follower
        for _ in range(7):
            for _ in range(2):
                self.write_large_keys()
            # The command reports the stopped node as a failure.
            self.cluster.ask("snapshot")
