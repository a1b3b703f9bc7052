"""A file system on a disk that can lose its power."""

import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

from .disk import VolatileDisk
from .guest import Guest, drive_options
from .images import make_file_system

# A node reuses its segments only beside 1 GiB of free space.
VOLUME_MIB = 2048


@dataclass(frozen=True)
class Format:
    file_system: str
    sector_bytes: int

    def __str__(self) -> str:
        return f"{self.file_system}-{self.sector_bytes}"

    def mkfs_options(self) -> list[str]:
        return {
            # The kernel would otherwise write these tables during the trial.
            "ext4": ["-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
            "xfs": ["-s", f"size={self.sector_bytes}"],
            "btrfs": [],
        }[self.file_system]

    def atom_bytes(self) -> int:
        """btrfs itself does not survive a torn superblock."""
        return 4096 if self.file_system == "btrfs" else self.sector_bytes


FORMATS = [Format(name, sector_bytes) for sector_bytes in (512, 4096) for name in ("ext4", "xfs", "btrfs")]


class Volume:
    """A guest mounts it at `/NAME`."""

    def __init__(self, name: str, format: Format, folder: Path, random: Random, cleanup: ExitStack) -> None:
        self.name = name
        self.format = format
        self.image = folder / f"{name}.img"
        make_file_system(self.image, VOLUME_MIB, f"mkfs.{format.file_system}", *format.mkfs_options())
        self.disk = VolatileDisk(self.image, format.atom_bytes(), random, cleanup)

    def qemu_options(self) -> list[str]:
        return drive_options(self.name, f"file=nbd+unix:///?socket={self.disk.socket}", self.format.sector_bytes)

    def mount(self, guest: Guest) -> None:
        self.disk.power_on()
        file_system = self.format.file_system
        guest.run(f"""
            grep -qw {file_system} /proc/filesystems || for module in $(cat /modules/{file_system}); do insmod $module; done
            serial=$(grep -lx {self.name} /sys/block/*/serial)
            mkdir -p /{self.name}
            mount -t {file_system} /dev/$(basename ${{serial%/serial}}) /{self.name}""")

    def unmount(self, guest: Guest) -> None:
        """The guest forgets its cached pages of the volume, as it would in a reboot."""
        guest.run(f"umount /{self.name}")

    def save(self) -> None:
        """The volume must not be mounted. The same holds for `restore`."""
        subprocess.run(["cp", "--sparse=always", self.image, self.image.with_suffix(".saved")], check=True)

    def restore(self) -> None:
        self.disk.cut()
        subprocess.run(["cp", "--sparse=always", self.image.with_suffix(".saved"), self.image], check=True)
