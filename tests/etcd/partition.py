"""Cuts a member off from its peers, while its clients still reach it. A relay on loopback stands before each peer port.

A cut link stays open and passes nothing, as if a switch dropped its packets. Its bytes arrive after the cut has ended.
"""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from stores import Etcd, Node

CHUNK_BYTES = 64 * 1024


def endpoint_of(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


def socket_names(process: Path) -> set[str]:
    names = set()
    for descriptor in (process / "fd").iterdir():
        with suppress(OSError):
            names.add(os.readlink(descriptor))
    return names


def has_connection(node: Node, from_port: int, to_port: int) -> bool:
    """Asks the kernel, because all nodes connect from the same address."""
    process = Path(f"/proc/{node.process.child.pid}")
    rows = (line.split() for line in (process / "net/tcp").read_text().splitlines()[1:])
    ports = (f"{from_port:04X}", f"{to_port:04X}")
    inodes = [row[9] for row in rows if (row[1][-4:], row[2][-4:]) == ports]
    return any(f"socket:[{inode}]" in socket_names(process) for inode in inodes)


class PeerNetwork:
    """The links between the nodes of a cluster. Create it before the cluster starts."""

    def __init__(self, store: Etcd) -> None:
        self.store = store
        self.cut_node: Node | None = None
        self.changed = threading.Condition()
        for node in store.nodes:
            node.peer_listen_address = store.site.new_address()
            listener = store.site.cleanup.enter_context(socket.create_server(endpoint_of(node.peer_address)))
            store.site.cleanup.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=self.accept, args=(listener, node), daemon=True).start()

    @contextmanager
    def cut_off(self, node: Node) -> Iterator[None]:
        self.cut_node = node
        try:
            yield
        finally:
            with self.changed:
                self.cut_node = None
                self.changed.notify_all()

    def accept(self, listener: socket.socket, target: Node) -> None:
        with suppress(OSError):
            while True:
                connection, _ = listener.accept()
                threading.Thread(target=self.relay, args=(connection, target), daemon=True).start()

    def relay(self, near: socket.socket, target: Node) -> None:
        """Closes a connection whose source is unknown or whose target is down. The source then connects again."""
        with near, suppress(OSError):
            ports = near.getpeername()[1], near.getsockname()[1]
            started = (node for node in self.store.nodes if hasattr(node, "process"))
            source = next((node for node in started if has_connection(node, *ports)), None)
            if source is None:
                return
            with socket.create_connection(endpoint_of(target.peer_listen_address)) as far:
                answers = threading.Thread(target=self.copy, args=(far, near, {source, target}), daemon=True)
                answers.start()
                self.copy(near, far, {source, target})
                answers.join()

    def copy(self, reader: socket.socket, writer: socket.socket, ends: set[Node]) -> None:
        with suppress(OSError):
            writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := reader.recv(CHUNK_BYTES):
                self.await_link(ends)
                writer.sendall(chunk)
        self.await_link(ends)
        with suppress(OSError):
            writer.shutdown(socket.SHUT_RDWR)

    def await_link(self, ends: set[Node]) -> None:
        with self.changed:
            self.changed.wait_for(lambda: self.cut_node not in ends)
