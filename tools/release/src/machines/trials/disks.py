"""Cuts the power of a node's disk. No peer has the data, or can repair a loss, except during an install.

Only the disk loses its power. The trial then kills the node and unmounts the volume, which saves the time of a boot.
"""

from collections.abc import Callable
from random import Random

from src.processes import ServerError

from .. import Violation
from ..cuts import cut_during
from ..guest import GUEST_ADDRESS, NODE_PORTS, GuestProcess
from ..lab import Lab
from ..ledger import WRITERS, Ledger
from ..node import LONG_TIMEOUTS, Node
from ..volume import Format, Volume

CUTS = 3
WRITES_PER_WRITER = 15
INSTALLED = "are complete up to entry"
# Frequent snapshots let the cuts also hit truncations and reused segments.
NODE_OPTIONS = f"{LONG_TIMEOUTS} --snapshot-log-mib 1 --history-mib 1 --request-timeout-ms 60000"


class Store:
    """A cluster of one node on a volume, and the ledger of its writes."""

    def __init__(self, lab: Lab, format: Format) -> None:
        self.lab = lab
        self.volume, self.spare_volume = lab.add_volume("first", format), lab.add_volume("spare", format)
        self.guest = lab.boot([*self.volume.qemu_options(), *self.spare_volume.qemu_options()])
        self.node = Node(self.guest, f"--id 1 --data-dir /first/raftkv {NODE_OPTIONS}")
        self.ledger = Ledger(Random(lab.random.random()))
        self.start()

    def start(self) -> None:
        self.volume.mount(self.guest)
        self.node.start()
        self.node.await_service()
        self.ledger.verify(self.node)

    def write(self) -> None:
        goal = sum(self.ledger.acknowledged) + WRITERS * WRITES_PER_WRITER
        self.ledger.start_writers(self.node, WRITES_PER_WRITER)
        self.await_or_cut(self.volume, "the writers end", lambda: not self.ledger.is_writing())
        if sum(self.ledger.acknowledged) < goal and self.volume.disk.has_power:
            raise Violation("a write has failed although the disk works")

    def kill(self) -> None:
        self.node.kill()
        self.lab.wait("the writers end", lambda: not self.ledger.is_writing())

    def await_or_cut(self, volume: Volume, what: str, condition: Callable[[], bool], node: Node | None = None) -> None:
        """The `node` on the volume may complain, and end, only after the cut."""

        def is_over() -> bool:
            is_done = condition()
            try:
                (node or self.node).check_health()
            except Violation:
                if volume.disk.has_power:
                    raise
            return is_done or not volume.disk.has_power

        self.lab.wait(what, is_over)


class Writes:
    def __init__(self, store: Store) -> None:
        self.store = store

    def prepare(self) -> None:
        pass

    def perform(self) -> None:
        self.store.write()

    def is_under_way(self) -> bool:
        return True

    def recover(self) -> None:
        self.store.kill()
        self.store.volume.unmount(self.store.guest)
        self.store.start()


class StartAfterKill(Writes):
    """A killed process leaves unflushed writes in the caches, where they look durable to the next start."""

    def prepare(self) -> None:
        ledger = self.store.ledger
        before = sum(ledger.acknowledged)
        ledger.start_writers(self.store.node, 100 * WRITES_PER_WRITER)
        self.store.lab.wait("some writes", lambda: sum(ledger.acknowledged) > before + WRITES_PER_WRITER)
        self.store.kill()

    def perform(self) -> None:
        node, volume = self.store.node, self.store.volume
        node.start()
        self.store.await_or_cut(volume, "the node serves", node.serves)
        try:
            self.store.ledger.verify(node)
        except (ServerError, ConnectionError):
            if volume.disk.has_power:
                raise


class Snapshot(Writes):
    def prepare(self) -> None:
        self.store.write()

    def perform(self) -> None:
        command = GuestProcess(self.store.guest, f"exec {self.store.node.client_command('snapshot')}")
        self.store.await_or_cut(self.store.volume, "the snapshot", command.has_ended)
        if command.stop("KILL") != 0 and self.store.volume.disk.has_power:
            raise Violation(f"a snapshot has failed although the disk works: {command.output()}")


class Install:
    """A new node on the spare volume joins the store, and gets its snapshot."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.volume = store.spare_volume
        self.id = 1

    def prepare(self) -> None:
        # A leader sends its log instead of a snapshot, as long as that log is complete.
        for _ in range(2):
            self.store.write()
            self.store.guest.run(self.store.node.client_command("snapshot"))
        self.id += 1
        options = f"--id {self.id} --join {GUEST_ADDRESS}:{NODE_PORTS[0]} --data-dir /spare/{self.id} {NODE_OPTIONS}"
        self.node = Node(self.store.guest, options, NODE_PORTS[1])
        self.volume.mount(self.store.guest)
        # The install must not begin before the new node has started.
        self.store.node.process.signal("STOP")
        self.node.start()
        self.store.lab.wait("the new node starts", lambda: self.node.has_logged("asks the cluster"))

    def perform(self) -> None:
        self.store.node.process.signal("CONT")
        self.store.await_or_cut(self.volume, "the install", self.has_installed, self.node)

    def is_under_way(self) -> bool:
        return self.node.has_logged("follower in term") and not self.node.has_logged(INSTALLED)

    def has_installed(self) -> bool:
        if self.node.has_logged("took a snapshot") and not self.node.has_logged(INSTALLED):
            raise ServerError("the new node has got the log instead of a snapshot")
        return self.node.has_logged(INSTALLED)

    def recover(self) -> None:
        guest = self.store.guest
        self.node.kill()
        self.volume.unmount(guest)
        self.volume.mount(guest)
        self.node.start()

        def leads() -> bool:
            self.node.check_health()
            return guest.attempt(self.store.node.client_command(f"transfer {self.id}"))[0]

        # Only a leader is sure to answer from its own data.
        self.store.lab.wait("the new node leads", leads)
        self.store.ledger.verify(self.node)
        self.node.scrub()
        guest.run(self.store.node.client_command(f"member remove {self.id}"))
        self.node.kill()
        self.volume.unmount(guest)
        self.store.node.await_service()


def run(format: Format, lab: Lab) -> str:
    store = Store(lab, format)
    store.volume.disk.ignores_flushes = lab.plants_fault
    for operation in (Writes, StartAfterKill, Snapshot):
        cut_during(operation(store), store.volume.disk, CUTS)
    cut_during(Install(store), store.spare_volume.disk, CUTS)
    dropped_kib = (store.volume.disk.dropped_bytes + store.spare_volume.disk.dropped_bytes) // 1024
    return (
        f"{CUTS} cuts each in writes, starts, snapshots and installs; "
        f"{sum(store.ledger.acknowledged)} writes acknowledged, {dropped_kib} KiB dropped"
    )
