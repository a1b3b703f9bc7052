"""Builds the Debian root that all hosts share, and keeps it below target/."""

import fcntl
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import CACHE, SCRIPTS, Failure

ROOT = CACHE / "root"
MAKE_ROOT = SCRIPTS / "make-root.sh"
# This file marks a complete root. It holds the scripts that have built the root.
USED_RECIPE = ROOT / "recipe"


@contextmanager
def debian_root() -> Iterator[Path]:
    """Yields the root. A lock keeps other runs from replacing it meanwhile."""
    with (CACHE / "root.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        if not is_current():
            fcntl.flock(lock, fcntl.LOCK_EX)
            # Another run may have built the root during the wait for the lock.
            if not is_current():
                build()
            fcntl.flock(lock, fcntl.LOCK_SH)
        yield ROOT


def recipe() -> bytes:
    return MAKE_ROOT.read_bytes() + (SCRIPTS.parent / "debian-root.sh").read_bytes()


def is_current() -> bool:
    return USED_RECIPE.exists() and USED_RECIPE.read_bytes() == recipe()


def build() -> None:
    log = CACHE / "root.log"
    print(f"building the hosts' Debian in {ROOT}, with debootstrap and apt; the log is {log}", flush=True)
    if ROOT.exists():
        shutil.rmtree(ROOT)
    command = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", str(MAKE_ROOT), str(ROOT)]
    with log.open("w") as output:
        built = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    if built.returncode != 0:
        last_lines = log.read_text(errors="replace").splitlines()[-10:]
        raise Failure("\n".join(["the build of the hosts' Debian has failed:", *last_lines]))
    USED_RECIPE.write_bytes(recipe())
