"""Checks that this machine can carry the guest, and builds the Debian root below target/."""

import os
import platform
import shutil
import subprocess
from pathlib import Path

from ..hosts import UnfitMachine
from ..hosts.root import build, is_current
from . import KUBERNETES_VERSION, ROOT, STATE

MAKE_ROOT = Path(__file__).resolve().with_name("make-root.sh")
# This folder mirrors the root. The guest gets a changed file with the stage boot.
FILES = MAKE_ROOT.with_name("files")
NEW_NAMESPACES = ["unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
PROGRAMS = ["unshare", "chroot", "apt-get", "ip", "mkfs.ext4", "micromamba"]


def check_machine() -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise UnfitMachine("the guest needs Linux on x86_64, because its programs also run outside of the emulator")
    if os.geteuid() != 0:
        raise UnfitMachine("the guest needs root")
    for program in PROGRAMS:
        if shutil.which(program) is None:
            raise UnfitMachine(f"the guest needs the program {program} on the PATH")
    command = [*NEW_NAMESPACES, "ip", "tuntap", "add", "mode", "tap"]
    probe = subprocess.run(command, capture_output=True, text=True, check=False)
    if probe.returncode != 0:
        raise UnfitMachine(f"the guest needs new namespaces with a tap device: {probe.stderr.strip()}")


def provide_root() -> None:
    """A new root also discards the guest and its snapshots."""
    if not is_current(MAKE_ROOT, ROOT, KUBERNETES_VERSION):
        if STATE.exists():
            shutil.rmtree(STATE)
        build(MAKE_ROOT, ROOT, KUBERNETES_VERSION)
    shutil.copytree(FILES, ROOT, dirs_exist_ok=True)
