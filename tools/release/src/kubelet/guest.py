"""Starts qemu, saves and loads snapshots of the guest, and runs commands in it."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, timedelta

from ..hosts import Failure
from ..qemu import monitor
from . import GUEST_NAME, ROOT, STATE
from .disk import DISK
from .processes import DEADLINE_S, in_root, run, run_outside_guest, wait_until

MONITOR = "run/qemu.sock"
KERNEL_ARGUMENTS = [
    "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0",
    # The scheduler of Kubernetes must see four processors, or the pods' requests don't fit. Only the first one works,
    # because qemu emulates a single processor most cheaply.
    "isolcpus=1-3",
    # Each of these saves work in the emulator.
    "mitigations=off nokaslr norandmaps init_on_alloc=0 tsc=reliable apparmor=0 audit=0 nowatchdog",
]
QEMU = [
    "qemu-system-x86_64",
    *("-accel", "tcg,thread=single,tb-size=2048"),
    # The guest's clock counts instructions, so no timeout in the guest depends on the speed of this machine.
    *("-icount", "shift=0,sleep=off"),
    *("-cpu", "Westmere", "-smp", "4", "-m", "6G"),
    # That clock skips idle periods. It starts early, so that kubectl never gets a certificate from the future.
    *("-rtc", f"base={date.today() - timedelta(days=30)},clock=vm"),
    *("-nodefaults", "-display", "none", "-no-reboot"),
    *("-kernel", "/state/kernel", "-initrd", "/state/initramfs", "-append", " ".join(KERNEL_ARGUMENTS)),
    *("-drive", f"file=/state/{DISK.name},if=virtio,cache=unsafe"),
    *("-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci"),
    *("-device", "virtio-rng-pci"),
    *("-serial", "file:/state/console.log"),
    *("-qmp", f"unix:/{MONITOR},server=on,wait=off"),
]


def on_guest(script: str, stdin: str = "") -> str:
    """Runs a script as root."""
    return run(in_root("ssh", GUEST_NAME, f"set -e -o pipefail; {script}"), stdin)


def write_on_guest(path: str, content: str) -> None:
    on_guest(f"cat >{shlex.quote(path)}", content)


def install_package() -> None:
    """Installs the .deb under test."""
    run_outside_guest(f"ssh {GUEST_NAME} 'cat >raftkv.deb' </packages/raftkv_*_amd64.deb")
    on_guest("dpkg --install raftkv.deb")


def save_snapshot(name: str) -> None:
    """The snapshot holds the disk and the memory, so the guest continues without a boot."""
    monitor(ROOT / MONITOR, f"savevm {name}", DEADLINE_S)


def disconnect() -> None:
    """Ends the shared connection of ssh, which a guest from another snapshot would not know."""
    run_outside_guest(f"ssh -O exit {GUEST_NAME} || true")


@contextmanager
def running_guest(snapshot: str | None) -> Iterator[None]:
    """Boots the guest, or continues it from a snapshot."""
    loading = ["-loadvm", snapshot] if snapshot else []
    with (STATE / "qemu.log").open("w") as log:
        qemu = subprocess.Popen(in_root(*QEMU, *loading), stdin=subprocess.DEVNULL, stderr=log)

    def host_name() -> str:
        if qemu.poll() is not None:
            raise Failure(f"qemu has exited:\n{(STATE / 'qemu.log').read_text()}")
        return on_guest("hostname")

    try:
        wait_until("the guest runs", host_name, GUEST_NAME)
        yield
    finally:
        disconnect()
        qemu.terminate()
        qemu.wait()
