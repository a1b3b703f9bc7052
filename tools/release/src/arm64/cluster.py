"""Nodes on loopback, with TLS. Each node may run another program, such as the arm64 program behind qemu's command."""

import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from src.processes import HOST, Processes, ServerError

Command = Sequence[str | Path]

NODES = (1, 2, 3)
DEADLINE_S = 180
# An emulated node on a loaded machine can stall for a second. That must not cost the leader.
TIMEOUTS = ["--election-timeout-min-ms=3000", "--election-timeout-max-ms=5000", "--request-timeout-ms=60000"]
# The user's variables must not lead a client to another cluster.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTKV", "ETCD", "REDIS"))}


class Failure(Exception):
    """A check has failed."""


def run(command: Command, input_text: str = "") -> str:
    result = subprocess.run(
        command, input=input_text, capture_output=True, text=True, env=ENVIRONMENT, timeout=2 * DEADLINE_S, check=False
    )
    if result.returncode != 0:
        words = " ".join(map(str, command))
        raise Failure(f"{words} ended with status {result.returncode}:\n{result.stdout[-2000:]}{result.stderr}")
    return result.stdout.strip()


def expect(subject: str, actual: str, expected: str) -> None:
    if actual != expected:
        raise Failure(f"{subject}: expected {expected[:2000]!r}, but got {actual[:2000]!r}")


class Cluster:
    def __init__(self, folder: Path, client: Command, cleanup: ExitStack) -> None:
        self.folder = folder
        self.client = client
        self.client_certificates = folder / "certs/client"
        self.processes = Processes(folder, cleanup)
        self.addresses = {node: f"{HOST}:{self.processes.reserve_port()}" for node in NODES}
        self.http_addresses = {node: f"{HOST}:{self.processes.reserve_port()}" for node in NODES}
        run([*client, "certs", "new-cluster", folder / "certs", "--nodes", ",".join(f"{n}=localhost" for n in NODES)])

    def data_directory(self, node: int) -> Path:
        return self.folder / f"data{node}"

    def start(self, node: int, program: Command) -> None:
        options = [
            f"--id={node}",
            f"--listen={self.addresses[node]}",
            f"--http={self.http_addresses[node]}",
            f"--data-dir={self.data_directory(node)}",
            f"--certs={self.folder}/certs/node{node}",
            "--segment-mib=4",
            *(f"--peer={peer}={address}" for peer, address in self.addresses.items()),
        ]
        self.processes.spawn(f"node{node}", *program, "node", *options, *TIMEOUTS)

    def running_nodes(self) -> list[int]:
        return [node for node in NODES if f"node{node}" in self.processes.running]

    def kill(self, node: int) -> None:
        self.processes.kill(f"node{node}")

    def stop_all(self) -> None:
        """Also notices a node that has crashed."""
        for node in self.running_nodes():
            if status := self.processes.stop(f"node{node}"):
                raise Failure(f"node {node} ended with status {status}")

    def ask(self, *arguments: str, node: int | None = None, input_text: str = "") -> str:
        """Runs a command of raftkv at one node, or at any running node."""
        servers = ",".join(self.addresses[each] for each in ([node] if node else self.running_nodes()))
        options = [f"--server={servers}", f"--certs={self.client_certificates}", f"--timeout-ms={DEADLINE_S * 1000}"]
        return run([*self.client, *arguments, *options], input_text)

    def await_leader(self) -> int:
        return int(json.loads(self.ask("status", "--wait", "--json"))["leader"]["id"])

    def redis_cli(self, node: int, *arguments: str) -> str:
        host, port = self.addresses[node].split(":")
        return run(["redis-cli", "-h", host, "-p", port, "--tls", *self.tls_options(), *arguments])

    def etcdctl(self, node: int, *arguments: str) -> str:
        timeouts = [f"--{name}-timeout={DEADLINE_S}s" for name in ("dial", "command")]
        return run(
            ["etcdctl", f"--endpoints=https://{self.http_addresses[node]}", *timeouts, *self.tls_options(), *arguments]
        )

    def tls_options(self) -> Command:
        folder = self.client_certificates
        return ["--cacert", folder / "ca.pem", "--cert", folder / "cert.pem", "--key", folder / "key.pem"]


@contextmanager
def temporary_cluster(client: Command) -> Iterator[Cluster]:
    """No node runs at first. After a failure, the ends of the nodes' logs are printed."""
    with TemporaryDirectory(prefix="raftkv-arm64-") as folder, ExitStack() as cleanup:
        cluster = Cluster(Path(folder), client, cleanup)
        try:
            yield cluster
            cluster.stop_all()
        except (Failure, ServerError, subprocess.TimeoutExpired):
            for log in sorted(cluster.folder.glob("*.log")):
                print(f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")
            raise
