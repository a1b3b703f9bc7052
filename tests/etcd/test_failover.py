"""Each library in the manual's table "Tested libraries" recovers from a killed and from a frozen leader.

`tools/release/clients failover` builds the programs of `writers` in the folder $RAFTKV_WRITERS, and runs this file.
A writer's arguments are the name of a library and the addresses of the nodes. It stores each line of its input as a
key, and answers `ok` or `failed`.

All libraries share one cluster and one fault. Each runs twice, with the leader as its first and as its last address:
a client that has chosen the leader as its sentinel hears no announcement. The test prints the longer time of the two.
"""

import os
import re
import select
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

import pytest

from processes import DEADLINE_S, Command, Site
from stores import Node, Raftkv, Stores, Transport

PAGE = Path(__file__).parents[2] / "src/manual/clients.md"
# One success proves no recovery, because some libraries spread their calls over all nodes.
STEADY_WRITES = 30
# A slower write has probably waited for a timeout, after which the library has repeated it at another node.
STEADY_WRITE_MAX_S = 1
WRITE_INTERVAL_S = 0.02


def built(path: str) -> Path:
    assert "RAFTKV_WRITERS" in os.environ, "run this test with tools/release/clients failover"
    return Path(os.environ["RAFTKV_WRITERS"]) / path


@dataclass(frozen=True)
class Library:
    """A row of the manual's table."""

    language: str
    name: str
    version: str

    def command(self, nodes: list[Node]) -> Command:
        programs: dict[str, Command] = {
            "Python": [sys.executable, built("writer.py")],
            "Node": ["node", built("writer.mjs")],
            "PHP": ["php", built("writer.php")],
            "Go": [built("go/writer")],
            "Rust": [built("target/debug/writer")],
        }
        uses_http_port = self.name.startswith("etcd") or self.name == "clientv3"
        addresses = [node.address if uses_http_port else node.peer_address for node in nodes]
        return [*programs[self.language], self.name, *addresses]

    def has_installed_version(self) -> bool:
        package = "redis" if self.name in ["redis-py", "node-redis", "redis-rs"] else self.name
        match self.language:
            case "Python":
                return version(package) == self.version
            case "Node":
                return f'"{package}": "{self.version}"' in built("package.json").read_text()
            case "Rust":
                return f'name = "{package}"\nversion = "{self.version}"' in built("Cargo.lock").read_text()
            case _:
                # Without arguments, the writers in Go and PHP print the versions of their libraries.
                return f"{package} {self.version}\n" in subprocess.check_output(self.command([])[:-1], text=True)


def libraries_of_the_manual() -> list[Library]:
    section = PAGE.read_text().split("\n## Tested libraries\n")[1].split("\n#")[0]
    rows = re.findall(r"^\| (\w+): ([\w-]+) ?([\d.]*) \|.* s \|$", section, re.MULTILINE)
    assert rows and len(rows) == section.count(" s |\n"), "each row with times must begin with LANGUAGE: NAME VERSION"
    return [Library(*row) for row in rows]


class RaftkvWithDefaultTimeouts(Raftkv):
    def command(self, node: Node) -> Command:
        return [word for word in super().command(node) if not str(word).startswith("--election-timeout")]


class Writer:
    def __init__(self, site: Site, library: Library, nodes: list[Node]) -> None:
        self.library = library
        self.log = site.new_path(f"{library.language}-{library.name}.log")
        with self.log.open("wb") as log:
            self.child = subprocess.Popen(
                library.command(nodes),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env=site.environment,
                text=True,
            )
        site.cleanup.enter_context(self.child)
        site.cleanup.callback(self.child.kill)

    def write(self, prefix: str) -> bool:
        assert self.child.stdout
        print(prefix + self.log.stem, file=self.child.stdin, flush=True)
        readable, _, _ = select.select([self.child.stdout], [], [], DEADLINE_S)
        assert readable, f"a write hangs: see {self.log}"
        answer: str = self.child.stdout.readline()
        assert answer, f"the writer has ended: see {self.log}"
        return answer == "ok\n"

    def await_steady_writes(self, prefix: str) -> float:
        """Returns the time at which the first write of an unbroken series has succeeded."""
        deadline = time.monotonic() + DEADLINE_S
        successes: list[float] = []
        while len(successes) < STEADY_WRITES:
            start = time.monotonic()
            assert start < deadline, f"writes keep failing or stalling: see {self.log}"
            if self.write(prefix) and time.monotonic() - start < STEADY_WRITE_MAX_S:
                successes.append(time.monotonic())
            else:
                successes.clear()
            time.sleep(WRITE_INTERVAL_S)
        return successes[0]


def await_all(writers: list[Writer], prefix: str) -> list[float]:
    with ThreadPoolExecutor(len(writers)) as threads:
        return list(threads.map(lambda writer: writer.await_steady_writes(prefix), writers))


def test_the_manual_names_the_installed_versions() -> None:
    foreign = [library for library in libraries_of_the_manual() if library.name != "raftkv"]
    assert [library for library in foreign if not library.has_installed_version()] == []


@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_each_library_recovers_from_the_loss_of_the_leader(
    stores: Stores, fault: str, capsys: pytest.CaptureFixture[str]
) -> None:
    store = RaftkvWithDefaultTimeouts(stores.site, stores.raftkv, 3, Transport.CLEAR)
    store.start()
    leader = store.nodes[0]
    store.transfer_to(leader)
    libraries = libraries_of_the_manual()
    orders = [store.nodes, store.nodes[::-1]]
    writers = [Writer(store.site, library, nodes) for library in libraries for nodes in orders]
    await_all(writers, "before/")
    # The start of so many programs can cause an election.
    store.transfer_to(leader)
    # The quick writers have been idle meanwhile. Their keep-alive pings would come early, and shorten their times.
    await_all(writers, "before/")

    fault_time = time.monotonic()
    leader.process.child.send_signal({"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}[fault])
    recoveries = dict(zip(writers, await_all(writers, "after/"), strict=True))

    stored = store.client(store.nodes[1]).call("Range", key=b"after/", range_end=b"after0")
    assert int(stored["count"]) == len(writers)
    with capsys.disabled():
        print(f"\nRecovery from a {fault} leader:")
        for library in libraries:
            recovery_s = max(recoveries[writer] for writer in writers if writer.library == library) - fault_time
            print(f"{recovery_s:6.1f} s  {library.language}: {library.name} {library.version}")
