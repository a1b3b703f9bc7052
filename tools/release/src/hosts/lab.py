"""Gives one scenario its hosts, and removes all their traces afterwards."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TextIO

from . import CACHE, Failure, machine
from .host import Host
from .manual import Block
from .namespaces import Namespaces

HOSTS = ("one", "two", "three", "four", "admin")


class Lab:
    """The hosts of one scenario. `one` to `four` have the addresses 10.0.0.1 to 10.0.0.4; `admin` has 10.0.0.10."""

    def __init__(self, namespaces: Namespaces, shared: Path, log: TextIO) -> None:
        self.namespaces = namespaces
        # Each host sees this folder as /shared, read-only. It has the .deb, the archive and the image.
        self.shared = shared
        self.log = log
        self.hosts: list[Host] = []
        self.used_blocks: set[Block] = set()

    def boot(self, *names: str) -> list[Host]:
        """Boots new hosts at the same time. Root's home has a link to each package."""
        hosts = [Host(name, self.namespaces, self.log) for name in names]
        for host in hosts:
            if host.name not in HOSTS:
                raise Failure(f"{host.name} is not among the hosts {HOSTS}")
            host.power_on()
            self.hosts.append(host)
        for host in hosts:
            host.await_boot()
            host.run("ln -s /shared/raftkv[-_]* .")
        return hosts

    def destroy(self, host: Host) -> None:
        """Ends a host, and deletes its disk. `boot` then makes a new host with the same name and address."""
        host.shut_down("poweroff")
        self.hosts.remove(host)
        disk = f"/lab/disks/{host.name}"
        if self.namespaces.start(["sh", "-c", f"umount {disk}/root && rm -r {disk}"], self.log).wait() != 0:
            raise Failure(f"the disk of {host.name} can't be deleted")

    def read(self, block: Block, replacements: dict[str, str] | None = None) -> str:
        """Returns a block's text, in order to run it. Each replacement must match."""
        self.used_blocks.add(block)
        text = block.find().text
        for old, new in (replacements or {}).items():
            if old not in text:
                raise Failure(f"{block} no longer contains {old!r}")
            text = text.replace(old, new)
        return text

    def log_journals(self) -> None:
        for host in self.hosts:
            # A host that hangs must not hide the scenario's own failure.
            with suppress(Failure):
                host.attempt("journalctl --no-pager --lines 200")


@contextmanager
def open_lab(root: Path, packages: list[Path], log: TextIO) -> Iterator[Lab]:
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="lab-", dir=CACHE)))
        (folder / "disks").mkdir()
        (folder / "shared").mkdir()
        for package in packages:
            shutil.copy(package, folder / "shared")
        cgroup = machine.create_cgroup()
        cleanup.callback(machine.remove_cgroup, cgroup)

        namespaces = Namespaces(root, folder, cgroup, log)
        cleanup.callback(namespaces.close)
        namespaces.await_ready()
        yield Lab(namespaces, folder / "shared", log)
