"""Clusters of raftkv and of etcd with one interface, so that a test can compare them or put one in the other's place."""

from abc import ABC, abstractmethod
from enum import Enum
from pathlib import Path

from processes import Command, Process, Site, eventually, program
from rpc import Certificates, Client


class Transport(Enum):
    CLEAR = "http"
    TLS = "https"


class Node:
    def __init__(self, site: Site, number: int) -> None:
        self.number = number
        self.address = site.new_address()
        self.peer_address = site.new_address()
        # With etcd's flags, a node can listen behind a relay at its peer address.
        self.peer_listen_address = self.peer_address
        self.data = site.new_path(f"data{number}")
        self.process: Process


class Store(ABC):
    """A cluster whose nodes have addresses, but run only after `start` or `start_from`."""

    def __init__(self, site: Site, raftkv: Path, size: int, transport: Transport) -> None:
        self.site = site
        self.raftkv = raftkv
        self.scheme = transport.value
        self.nodes = [Node(site, number) for number in range(1, size + 1)]
        self.certificates_folder = site.new_path("certs")
        self.certificates = None
        if transport is Transport.TLS:
            hosts = ",".join(f"{node.number}=localhost" for node in self.nodes)
            site.run([raftkv, "certs", "new-cluster", self.certificates_folder, "--nodes", hosts])
            self.certificates = Certificates.in_folder(self.certificates_folder / "client")

    @abstractmethod
    def command(self, node: Node) -> Command: ...

    @abstractmethod
    def start_from(self, snapshot: Path) -> None:
        """Starts the cluster with the data of a snapshot of etcd."""

    def start(self) -> None:
        for node in self.nodes:
            self.spawn(node)
        for node in self.nodes:
            self.await_service(node)

    def stop(self) -> None:
        for node in self.nodes:
            node.process.stop()

    def spawn(self, node: Node) -> None:
        node.process = self.site.start(f"{type(self).__name__.lower()}{node.number}", self.command(node))

    def await_service(self, node: Node) -> None:
        client = self.client(node)

        def answers() -> bool:
            answer = client.attempt("Range", key=b"any")
            return "header" in answer or answer["sentence"] == "etcdserver: user name is empty"

        node.process.await_that("the node answers a read", answers)
        client.close()

    def restart(self, node: Node) -> None:
        """Starts a node that has ended."""
        self.spawn(node)
        self.await_service(node)

    def client(self, node: Node | None = None) -> Client:
        client = Client((node or self.nodes[0]).address, self.certificates)
        self.site.cleanup.callback(client.close)
        return client

    def url(self, node: Node) -> str:
        return f"{self.scheme}://{node.address}"

    def urls(self) -> list[str]:
        return [self.url(node) for node in self.nodes]

    def member_id(self, node: Node) -> int:
        return int(self.client(node).call("Status")["header"]["member_id"])

    def leader(self) -> Node:
        clients = {node: self.client(node) for node in self.nodes if node.process.is_running()}

        def find() -> Node | None:
            for node, client in clients.items():
                status = client.attempt("Status")
                if "leader" in status and status["leader"] == status["header"]["member_id"]:
                    return node
            return None

        return eventually("a node leads", find)

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def etcdctl(self, *nodes: Node) -> list[str | Path]:
        """The start of a command that asks these nodes, or else all nodes."""
        endpoints = ",".join(self.url(node) for node in nodes or self.nodes)
        command: list[str | Path] = [program("etcdctl"), f"--endpoints={endpoints}", "--dial-timeout=30s"]
        if files := self.certificates:
            command += [f"--cacert={files.authority}", f"--cert={files.certificate}", f"--key={files.key}"]
        return command


class Raftkv(Store):
    is_restored = False

    def command(self, node: Node) -> Command:
        command: list[str | Path] = [self.raftkv, "node", f"--id={node.number}", f"--data-dir={node.data}"]
        command += [f"--listen={node.peer_address}", f"--http={node.address}"]
        if not self.is_restored:
            command += [f"--peer={peer.number}={peer.peer_address}" for peer in self.nodes]
        elif node is not self.nodes[0]:
            command += [f"--join={self.nodes[0].peer_address}"]
        if self.certificates:
            command += [f"--certs={self.certificates_folder}/node{node.number}"]
        # etcd's timeouts. The programs under test can keep a node from its processor for longer than raftkv's defaults.
        return [*command, "--election-timeout-min-ms=1000", "--election-timeout-max-ms=2000"]

    def start_from(self, snapshot: Path) -> None:
        first = self.nodes[0]
        self.site.run([self.raftkv, "restore", snapshot, "--data-dir", first.data, "--address", first.peer_address])
        self.is_restored = True
        for node in self.nodes:
            self.restart(node)
        for node in self.nodes[1:]:
            self.ask("member", "add", f"{node.number}={node.peer_address}")

    def ask(self, *arguments: str) -> str:
        """Runs one of raftkv's own commands."""
        return self.site.run(self.own_command(*arguments))

    def transfer_to(self, node: Node) -> None:
        """A leader refuses to hand over to a node that it has not heard lately, or that has not caught up yet."""
        transfer = self.own_command("transfer", str(node.number))
        eventually(f"node {node.number} leads", lambda: self.site.attempt(transfer).returncode == 0)

    def own_command(self, *arguments: str) -> Command:
        options = [f"--server={self.nodes[0].peer_address}", "--timeout-ms=60000"]
        if self.certificates:
            options += [f"--certs={self.certificates_folder}/client"]
        return [self.raftkv, *arguments, *options]


class Etcd(Store):
    """A cluster that starts with etcd's flags. A test can swap its program."""

    runs_raftkv = False
    options: tuple[str, ...] = ()

    def etcd_program(self) -> str:
        if not self.runs_raftkv:
            return program("etcd")
        link = self.site.folder / "etcd"
        if not link.exists():
            link.symlink_to(self.raftkv)
        return str(link)

    def identity(self, node: Node) -> list[str]:
        members = ",".join(f"node{peer.number}=http://{peer.peer_address}" for peer in self.nodes)
        return [
            f"--name=node{node.number}",
            f"--data-dir={node.data}",
            f"--initial-advertise-peer-urls=http://{node.peer_address}",
            f"--initial-cluster={members}",
        ]

    def command(self, node: Node) -> Command:
        command = [self.etcd_program(), *self.identity(node), f"--listen-peer-urls=http://{node.peer_listen_address}"]
        command += [f"--listen-client-urls={self.url(node)}", f"--advertise-client-urls={self.url(node)}"]
        if self.certificates:
            files = Certificates.in_folder(self.certificates_folder / f"node{node.number}")
            command += [f"--trusted-ca-file={files.authority}", f"--cert-file={files.certificate}"]
            command += [f"--key-file={files.key}", "--client-cert-auth"]
        return [*command, "--unsafe-no-fsync", *self.options]

    def start_from(self, snapshot: Path, *options: str) -> None:
        # A copy of member/snap/db ends without a hash.
        restore = [program("etcdutl"), "snapshot", "restore", str(snapshot), "--skip-hash-check", *options]
        for node in self.nodes:
            self.site.run([*restore, *self.identity(node)])
        self.start()


class Stores:
    """Makes the clusters of one test."""

    def __init__(self, site: Site, raftkv: Path, tested_kind: type[Store]) -> None:
        self.site = site
        self.raftkv = raftkv
        self.tested_kind = tested_kind

    def unstarted(self, size: int = 3, transport: Transport = Transport.CLEAR) -> Store:
        return self.tested_kind(self.site, self.raftkv, size, transport)

    def tested(self, size: int = 3, transport: Transport = Transport.CLEAR) -> Store:
        store = self.unstarted(size, transport)
        store.start()
        return store

    def unstarted_etcd(self, size: int = 1) -> Etcd:
        return Etcd(self.site, self.raftkv, size, Transport.CLEAR)

    def etcd(self, size: int = 1) -> Etcd:
        store = self.unstarted_etcd(size)
        store.start()
        return store
