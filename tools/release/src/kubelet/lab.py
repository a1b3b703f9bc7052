"""Sets up the mounts, the network and the registry around the guest. The caller runs in namespaces of its own."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import REGISTRY, REGISTRY_ADDRESS, ROOT, STATE
from .processes import in_root, run, run_outside_guest, wait_until

DEVICES = ["null", "zero", "random", "urandom", "tty", "net/tun"]


def mount_folders(packages: Path) -> None:
    for folder in ("dev", "run"):
        run(["mount", "-t", "tmpfs", "none", ROOT / folder])
    (ROOT / "dev/net").mkdir()
    for device in DEVICES:
        (ROOT / "dev" / device).touch()
        run(["mount", "--bind", f"/dev/{device}", ROOT / "dev" / device])
    (ROOT / "dev/fd").symlink_to("/proc/self/fd")
    run(["mount", "-t", "proc", "-o", "ro", "proc", ROOT / "proc"])
    STATE.mkdir(exist_ok=True)
    run(["mount", "--mkdir", "--bind", STATE, ROOT / "state"])
    run(["mount", "--mkdir", "--bind", "-o", "ro", packages, ROOT / "packages"])


def make_network() -> None:
    run_outside_guest(f"""
        ip link set lo up
        ip tuntap add guest mode tap
        ip link set guest address 52:54:00:00:00:fe up
        ip address add {REGISTRY_ADDRESS}/24 dev guest
    """)


@contextmanager
def running_registry() -> Iterator[None]:
    """The registry starts empty, and keeps its images in memory."""
    with (STATE / "registry.log").open("w") as log:
        command = in_root("docker-registry", "serve", "/etc/docker/registry/config.yml")
        registry = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        wait_until("the registry runs", lambda: run_outside_guest(f"curl --silent --fail http://{REGISTRY}/v2/"), "{}")
        yield
    finally:
        registry.terminate()
        registry.wait()
