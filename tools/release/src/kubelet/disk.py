"""Copies the Debian root into the guest's disk, and its kernel to where qemu loads it from."""

from . import ROOT, STATE
from .images import load_images
from .processes import run, run_outside_guest

DISK = STATE / "guest.qcow2"


def prepare_boot() -> None:
    run_outside_guest("""
        systemctl enable kubelet.service
        version=$(ls /usr/lib/modules)
        cp "/boot/vmlinuz-$version" /state/kernel
        mktirfs -o /state/initramfs -m no -M no --include-modules=virtio_blk "$version"
    """)


def make_disk() -> None:
    prepare_boot()
    load_images()
    # A bind mount hides the mounts below the root, such as /proc.
    source = STATE / "source"
    source.mkdir(exist_ok=True)
    run(["mount", "--bind", ROOT, source])
    try:
        (STATE / "base.raw").unlink(missing_ok=True)
        run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-d", source, STATE / "base.raw", "40G"])
    finally:
        run(["umount", source])
    run_outside_guest(f"qemu-img create -q -f qcow2 -F raw -b base.raw /state/{DISK.name}")
