"""Runs three nodes of raftkv or of etcd with their default timeouts, and loads their leader from its own namespace."""

import json
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import DistanceError
from .network import NODES, Network, host, run

NUMBERS = range(1, NODES + 1)
VALUE_BYTES = 128
ELECTION_TIMEOUT_S = 30


@dataclass(frozen=True)
class Leadership:
    node: int
    term: int


class System(ABC):
    name: str

    def __init__(self, network: Network, programs: Path) -> None:
        self.network = network
        self.programs = programs

    @abstractmethod
    def node_command(self, node: int, data_dir: Path) -> list[str]: ...

    @abstractmethod
    def load_command(self, leader: int, clients: int) -> list[str]: ...

    @abstractmethod
    def term_if_leading(self, node: int) -> int | None: ...

    @contextmanager
    def running(self, directory: Path) -> Iterator[None]:
        nodes = []
        try:
            for node in NUMBERS:
                command = self.network.inside(node, self.node_command(node, directory / str(node)))
                with (directory / f"{node}.log").open("w") as log:
                    nodes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
            yield
        finally:
            for process in nodes:
                process.kill()
                process.wait()

    def leadership(self) -> Leadership:
        """Asks the nodes until one of them leads. No event tells another process of that."""
        deadline, problem = time.monotonic() + ELECTION_TIMEOUT_S, "no node says that it leads"
        while time.monotonic() < deadline:
            for node in NUMBERS:
                try:
                    if (term := self.term_if_leading(node)) is not None:
                        return Leadership(node, term)
                except DistanceError as error:
                    problem = str(error)
            time.sleep(0.1)
        raise DistanceError(f"{self.name} has no leader after {ELECTION_TIMEOUT_S} s: {problem}")

    def write(self, leader: int, clients: int, seconds: int) -> dict[str, Any]:
        """Returns the part of the generator's report about writes."""
        options = [f"--value-bytes={VALUE_BYTES}", f"--duration-s={seconds}", "--warmup-s=0", "--json=-"]
        output = run(self.network.inside(leader, self.load_command(leader, clients) + options), seconds + 60)
        # loadgen prints a line for each second first.
        report = output.splitlines()[-1] if output.startswith('{"') else output
        writes: dict[str, Any] = json.loads(report)["writes"]
        return writes


class Raftkv(System):
    name = "raftkv"

    def node_command(self, node: int, data_dir: Path) -> list[str]:
        peers = [f"--peer={peer}={host(peer)}:5001" for peer in NUMBERS if peer != node]
        options = [f"--id={node}", f"--listen={host(node)}:5001", f"--data-dir={data_dir}"]
        return [str(self.programs / "raftkv"), "node", *options, *peers]

    def load_command(self, leader: int, clients: int) -> list[str]:
        return [str(self.programs / "loadgen"), f"--servers={host(leader)}:5001", f"--connections={clients}"]

    def term_if_leading(self, node: int) -> int | None:
        command = [str(self.programs / "raftkv"), "status", "--json", f"--server={host(node)}:5001"]
        nodes = json.loads(run(self.network.inside(node, command)))["nodes"]
        terms = [int(seen["term"]) for seen in nodes if seen.get("id") == node and seen.get("role") == "leader"]
        return terms[0] if terms else None


class Etcd(System):
    name = "etcd"

    def __init__(self, network: Network, programs: Path, etcd: Path) -> None:
        super().__init__(network, programs)
        self.etcd = etcd

    def node_command(self, node: int, data_dir: Path) -> list[str]:
        members = ",".join(f"m{member}=http://{host(member)}:2380" for member in NUMBERS)
        clients, peers = f"http://{host(node)}:2379", f"http://{host(node)}:2380"
        return [
            str(self.etcd),
            f"--name=m{node}",
            f"--data-dir={data_dir}",
            f"--initial-cluster={members}",
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
        ]

    def load_command(self, leader: int, clients: int) -> list[str]:
        return [str(self.programs / "compare-etcd"), f"--endpoints={host(leader)}:2379", f"--clients={clients}"]

    def term_if_leading(self, node: int) -> int | None:
        command = [
            str(self.etcd.with_name("etcdctl")),
            f"--endpoints={host(node)}:2379",
            "endpoint",
            "status",
            "-wjson",
        ]
        status = json.loads(run(self.network.inside(node, command)))[0]["Status"]
        return int(status["raftTerm"]) if status.get("leader") == status["header"]["member_id"] else None
