"""Nodes on loopback, with TLS. Each node may run another program, such as the arm64 program behind qemu's command."""

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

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


def await_condition(claim: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not holds():
        if time.monotonic() > deadline:
            raise Failure(f"not true after {DEADLINE_S} s: {claim}")
        time.sleep(0.5)


def reserve_address(reservations: ExitStack) -> str:
    """A bound socket keeps its port from other tests, also while the node is down. It does not listen, so the node can."""
    reservation = reservations.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{reservation.getsockname()[1]}"


class Cluster:
    def __init__(self, folder: Path, client: Command, reservations: ExitStack) -> None:
        self.folder = folder
        self.client = client
        self.client_certificates = folder / "certs/client"
        self.addresses = {node: reserve_address(reservations) for node in NODES}
        self.http_addresses = {node: reserve_address(reservations) for node in NODES}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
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
        with (self.folder / f"node{node}.log").open("ab") as log:
            self.processes[node] = subprocess.Popen(
                [*program, "node", *options, *TIMEOUTS], stdin=subprocess.DEVNULL, stderr=log, env=ENVIRONMENT
            )

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def stop_all(self) -> None:
        """Also notices a node that has crashed."""
        for process in self.processes.values():
            process.send_signal(signal.SIGTERM)
        for node, process in self.processes.items():
            if process.wait(DEADLINE_S) != 0:
                raise Failure(f"node {node} ended with status {process.returncode}")
        self.processes.clear()

    def ask(self, *arguments: str, node: int | None = None, input_text: str = "") -> str:
        """Runs a command of raftkv at one node, or at any running node."""
        servers = ",".join(self.addresses[each] for each in ([node] if node else self.processes))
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
    with TemporaryDirectory(prefix="raftkv-arm64-") as folder, ExitStack() as reservations:
        cluster = Cluster(Path(folder), client, reservations)
        try:
            yield cluster
            cluster.stop_all()
        except (Failure, subprocess.TimeoutExpired):
            for log in sorted(cluster.folder.glob("*.log")):
                print(f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")
            raise
        finally:
            for node in list(cluster.processes):
                cluster.kill(node)
