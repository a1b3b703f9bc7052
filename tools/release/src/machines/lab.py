"""Gives one trial its guests, disks and switch, and removes them afterwards."""

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from src.processes import Processes

from .guest import Guest, drive_options
from .images import Programs, make_file_system
from .volume import Format, Volume


class Lab:
    def __init__(self, programs: Programs, processes: Processes, random: Random, plants_fault: bool) -> None:
        self.programs = programs
        self.processes = processes
        self.random = random
        # The trial must plant its fault, and then find it.
        self.plants_fault = plants_fault

    def add_guest(self, name: str, options: Sequence[str], memory_mib: int = 512) -> Guest:
        return Guest(name, self.processes, self.programs.image, ["-m", str(memory_mib), *options])

    def boot(self, options: Sequence[str], memory_mib: int = 1024) -> Guest:
        """For a trial with a single guest."""
        guest = self.add_guest("guest", options, memory_mib)
        guest.power_on()
        guest.await_boot()
        return guest

    def boot_with_plain_disk(self, options: Sequence[str], memory_mib: int) -> Guest:
        """The guest gets /dev/vdc at /var/tmp. That disk is faster than a volume, and never loses its power."""
        image = self.processes.folder / "plain.img"
        make_file_system(image, 16384, "mkfs.ext4", "-E", "lazy_itable_init=0")
        guest = self.boot([*drive_options("plain", f"file={image},cache=unsafe"), *options], memory_mib)
        guest.run("mount -t ext4 /dev/vdc /var/tmp")
        return guest

    def add_volume(self, name: str, format: Format) -> Volume:
        return Volume(name, format, self.processes.folder, Random(self.random.random()), self.processes.cleanup)

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        self.processes.wait(what, condition)


@contextmanager
def open_lab(programs: Programs, random: Random, plants_fault: bool, logs: Path) -> Iterator[Lab]:
    """The folder `logs` keeps the logs of the guests."""
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    # /tmp may be a tmpfs, and the path of a socket must be short.
    with TemporaryDirectory(prefix="raftkv-machines-", dir="/var/tmp") as folder:
        try:
            with ExitStack() as cleanup:
                yield Lab(programs, Processes(Path(folder), cleanup), random, plants_fault)
        finally:
            for log in Path(folder).glob("*.log"):
                shutil.copy(log, logs)
