"""Publishes the image under test, and runs commands in the unpacked archive."""

import hashlib

from . import REGISTRY, ROOT
from .processes import DEADLINE_S, run_outside_guest

# Helm's own time limit is too short for the guest.
PRELUDE = f"""\
cd /run/archive
PATH=$PATH:$PWD/bin
helm() {{ if [[ $1 == get ]]; then command helm "$@"; else command helm "$@" --timeout={DEADLINE_S}s; fi; }}
"""


def packages_checksum() -> str:
    return hashlib.sha256((ROOT / "packages/SHA256SUMS").read_bytes()).hexdigest()[:12]


def version() -> str:
    (package,) = (ROOT / "packages").glob("raftkv_*_amd64.deb")
    return package.name.split("_")[1]


def image() -> str:
    """The tag follows the packages, because a guest from a snapshot may have pulled an earlier image."""
    return f"{REGISTRY}/raftkv:{packages_checksum()}"


def publish_packages() -> None:
    """The image gets a second tag for the upgrades."""
    run_outside_guest(f"""
        mkdir -p /run/archive
        tar -C /run/archive --strip-components=1 -xf /packages/*-x86_64.tar.gz
        for name in {image()} {image()}-next; do
            skopeo copy oci-archive:$(ls /packages/*-x86_64.oci.tar) docker://$name
        done
    """)


def run_in_archive(script: str) -> str:
    return run_outside_guest(PRELUDE + script)
