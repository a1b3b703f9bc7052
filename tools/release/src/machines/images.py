"""Makes the files from which the guests boot: a cached root from Debian, and an image with the program under test."""

import hashlib
import platform
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from ..hosts import REPOSITORY, Failure, UnfitMachine
from ..memory.command import build
from . import CACHE, MIB, SCRIPTS

ROOT = CACHE / "root"
DEBIAN = ROOT / "debian"
LIBRARIES = DEBIAN / "usr/lib/x86_64-linux-gnu"
# Holds the digest of the scripts that have made the root. An interrupted run leaves none.
DIGEST = ROOT / "digest"
NEEDED_PROGRAMS = ("apt-get", "cargo", "dpkg", "xz")


@dataclass(frozen=True)
class Programs:
    # The guests' /usr/local. A program on a disk counts as page cache of its cgroup, as on a real machine.
    image: Path
    # The checker of histories, which runs on this machine.
    linearizability: Path


def check_machine() -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise UnfitMachine("the guests need Linux on x86-64")
    if missing := [program for program in NEEDED_PROGRAMS if shutil.which(program) is None]:
        raise UnfitMachine(f"the check needs Debian and Rust, and this machine lacks {', '.join(missing)}")
    if not subprocess.check_output(["apt-get", "indextargets", "Label: Debian"]):
        raise UnfitMachine("the guests come from Debian, and apt knows no mirror of it; on Debian, run apt-get update")


def unpacked(program: str, *arguments: str | Path) -> list[str | Path]:
    """The command that runs a program of the root on this machine, with the C library of its own release."""
    return [LIBRARIES / "ld-linux-x86-64.so.2", "--library-path", LIBRARIES, DEBIAN / program, *arguments]


def make_root() -> None:
    scripts = [SCRIPTS / "make-root.sh", SCRIPTS / "init", REPOSITORY / "tools/src/debian.sh"]
    digest = hashlib.sha256(b"".join(script.read_bytes() for script in scripts)).hexdigest()
    if DIGEST.is_file() and DIGEST.read_text() == digest:
        return
    shutil.rmtree(ROOT, ignore_errors=True)
    ROOT.mkdir(parents=True)
    if subprocess.run([scripts[0], ROOT], check=False).returncode != 0:
        raise Failure(f"{scripts[0]} has failed")
    DIGEST.write_text(digest)


def make_file_system(image: Path, size_mib: int, mkfs: str, *options: str | Path) -> None:
    with image.open("wb") as file:
        file.truncate(size_mib * MIB)
    environment = {"MKE2FS_CONFIG": str(DEBIAN / "etc/mke2fs.conf")}
    subprocess.run(
        unpacked(f"usr/sbin/{mkfs}", "-q", *options, image), env=environment, stdout=subprocess.DEVNULL, check=True
    )


def make_programs(archive: Path, folder: Path) -> Programs:
    """The image gets the content of the `archive`, and the memory check."""
    stage, image = folder / "local", folder / "local.img"
    stage.mkdir()
    subprocess.run(["tar", "-C", stage, "--strip-components=1", "-xf", archive], check=True)
    for part in ("release", "src"):
        shutil.copytree(REPOSITORY / "tools" / part, stage / "checkout/tools" / part)
    make_file_system(image, 1024, "mkfs.ext4", "-O", "^has_journal", "-d", stage)
    return Programs(image, build("linearizability"))
