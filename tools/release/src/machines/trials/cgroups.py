"""Runs a node under each limit of cgroup v2. Its group is `slice/unit`, and its clients run outside of the guest."""

import json
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from src.processes import ServerError

from .. import MIB, Violation
from ..guest import HTTP_PORT
from ..lab import Lab
from ..node import Node

GROUPS = "/sys/fs/cgroup"
# The starts of the script that launches the node.
SERVICE = f"echo $$ >{GROUPS}/slice/unit/cgroup.procs; exec"
CONTAINER = (
    f"""{SERVICE} /usr/bin/unshare -Cm sh -ec 'umount {GROUPS}; mount -t cgroup2 -o ro none {GROUPS}; exec "$@"' -"""
)
HOST_MOUNT = f"{SERVICE} /usr/bin/unshare -Cpf --mount-proc --kill-child"
WITHOUT_CGROUPS = f"""{SERVICE} /usr/bin/unshare -m sh -ec 'umount {GROUPS}; exec "$@"' -"""
LAUNCHERS = {"a service": SERVICE, "a container": CONTAINER, "a container with the host's hierarchy": HOST_MOUNT}

LIMIT_MIB = 300
# Each with the kind of launch, and files below the slice. A container can't see a memory limit above its own group.
MEMORY_LIMITS = [
    ("a service", {"unit/memory.max": "300M"}),
    ("a service", {"unit/memory.max": "400M", "unit/memory.high": "300M"}),
    ("a service", {"unit/memory.max": "400M", "memory.max": "300M"}),
    ("a service", {"memory.high": "300M"}),
    ("a container", {"unit/memory.max": "300M"}),
    ("a container with the host's hierarchy", {"unit/memory.max": "300M"}),
    ("a container with the host's hierarchy", {"memory.max": "300M"}),
]
QUOTA = "30000 100000"
# The share of its unlimited operations that the node gets. Far below it, each commit waits, and pacing would gain nothing.
DISK_SHARE = 0.4
MEASURED_OPERATIONS = 1000
WRITERS = 2
# A node needs a few seconds at most to react to a limit.
REACTION_S = 60
NODE_OPTIONS = f"--id 1 --data-dir /var/tmp/raftkv --http 0.0.0.0:{HTTP_PORT} --request-timeout-ms 60000 --slow-ms 40"
LOG_FILTER = "info,raftkv_replica::writes::pacing=debug"
# `IntervalController::enter` logs the new state.
PACING = "Pacing(Pacing"


@contextmanager
def writing(node: Node) -> Iterator[None]:
    def write(number: int) -> None:
        with node.connect() as connection:
            while not has_ended.is_set():
                if (reply := connection.ask(f"PUT small/{number} 1")) != "OK":
                    raise Violation(f"a write under the limit has got {reply}")

    has_ended = Event()
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = pool.map(write, range(WRITERS))
        try:
            yield
        finally:
            has_ended.set()
        list(writers)


class Limits:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.guest = lab.boot_with_plain_disk([], memory_mib=1024)
        self.device = self.guest.run("cat /sys/block/vdc/dev")
        self.report: list[str] = []

    def set(self, files: dict[str, str]) -> None:
        self.guest.run("\n".join(f"echo {value} >{GROUPS}/slice/{file}" for file, value in files.items()))

    @contextmanager
    def node(self, launch: str, files: dict[str, str]) -> Iterator[Node]:
        self.guest.run(f"mkdir -p {GROUPS}/slice/unit; echo +memory +cpu +io >{GROUPS}/slice/cgroup.subtree_control")
        self.set(files)
        node = Node(self.guest, NODE_OPTIONS)
        node.start(f"export RUST_LOG={LOG_FILTER}; {WITHOUT_CGROUPS if self.lab.plants_fault else LAUNCHERS[launch]}")
        node.await_service()
        yield node
        node.check_health()
        node.kill()
        self.lab.wait("the group is empty", lambda: self.guest.attempt(f"rmdir {GROUPS}/slice/unit")[0])
        self.guest.run(f"rmdir {GROUPS}/slice; rm -r /var/tmp/raftkv")

    def expect(self, claim: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + REACTION_S
        self.lab.wait(claim, lambda: condition() or time.monotonic() > deadline)
        if time.monotonic() > deadline:
            raise Violation(f"not within {REACTION_S} s: {claim}")
        self.report.append(claim)

    def expect_memory_limit(self, node: Node, mib: int, claim: str) -> None:
        self.expect(claim, lambda: node.metric("raftkv_memory_limit_bytes") == mib * MIB)

    def find_memory_limits(self) -> None:
        for launch, files in MEMORY_LIMITS:
            with self.node(launch, files) as node:
                self.expect_memory_limit(node, LIMIT_MIB, f"{launch} finds the smallest of {files}")

    def resize(self) -> None:
        put = f"PUT more {'v' * 100_000}"
        # The node searches the host's hierarchy for its group, and meets groups that have no list of processes.
        for name in ("a", "z"):
            self.guest.run(f"mkdir -p {GROUPS}/{name}/threads; echo threaded >{GROUPS}/{name}/threads/cgroup.type")
        with self.node("a container with the host's hierarchy", {"unit/memory.max": "512M"}) as node:
            with node.connect() as connection:
                # 128 MiB allow 51 MiB of data.
                for key in range(60):
                    if (reply := connection.ask(f"PUT {key} {'v' * 1_000_000}")) != "OK":
                        raise ServerError(f"a put has got {reply}")
            self.set({"unit/memory.max": "128M"})
            self.expect_memory_limit(node, 128, "the node follows a resize to 128 MiB")
            self.expect("it refuses more data", lambda: node.ask(put).startswith("ERR no_space"))
            self.set({"unit/memory.max": "768M"})
            self.expect_memory_limit(node, 768, "it follows a resize to 768 MiB")
            self.expect("it takes data again", lambda: node.ask(put) == "OK")

    def limit_processor(self, launch: str, file: str, is_visible: bool) -> None:
        def has_named_quota() -> bool:
            slow = json.loads(self.guest.run(node.client_command("slow --json")))
            return "processor_quota" in json.dumps(slow)

        with self.node(launch, {}) as node, writing(node):
            self.measure_unlimited_writes(node)
            self.set({file: QUOTA})
            self.expect(f"{launch} names the stops by {file} in its slow log", has_named_quota)
            if is_visible:
                self.expect("it paces its writes", lambda: node.has_logged(PACING))

    def measure_unlimited_writes(self, node: Node) -> float:
        """Returns the disk's operations a second."""

        def operations() -> int:
            statistics = self.guest.run(f"grep {self.device} {GROUPS}/slice/unit/io.stat")
            return int(re.findall(r"wios=(\d+)", statistics)[0])

        before, began = operations(), time.monotonic()
        self.lab.wait("the node writes", lambda: operations() >= before + MEASURED_OPERATIONS)
        if node.has_logged(PACING):
            raise ServerError("the node paces its writes without a limit; this machine may be busy")
        return (operations() - before) / (time.monotonic() - began)

    def limit_disk(self) -> None:
        with self.node("a service", {}) as node, writing(node):
            limit = round(DISK_SHARE * self.measure_unlimited_writes(node))
            self.set({"unit/io.max": f"{self.device} wiops={limit}"})
            claim = f"under an io.max of {limit} writes a second, it paces its writes"
            self.expect(claim, lambda: node.has_logged(PACING))


def run(lab: Lab) -> str:
    limits = Limits(lab)
    limits.find_memory_limits()
    limits.resize()
    limits.limit_processor("a container", "unit/cpu.max", is_visible=True)
    limits.limit_processor("a service", "cpu.max", is_visible=True)
    limits.limit_processor("a container", "cpu.max", is_visible=False)
    limits.limit_disk()
    return "\n".join(limits.report)
