"""Runs one mix against a new cluster, and reports the results."""

import asyncio
import subprocess
import time
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from src.processes import ServerError

from .cgroups import Usage, sample
from .clients import READING_WATCHERS, Client, Tally
from .cluster import MIB, NODES, TRANSFER_MESSAGE, Cluster, Store, Values
from .mix import Mix

# Each run has these two clients. One changes the watched key, and the other replaces all ordinary keys in turn.
BASE_CLIENTS = [("publisher", "resp"), ("replacer", "resp")]


class Run:
    def __init__(self, cluster: Cluster, mix: Mix, seconds: float) -> None:
        self.cluster = cluster
        self.mix = mix
        self.seconds = seconds
        self.tallies: defaultdict[tuple[str, str], Tally] = defaultdict(Tally)
        for node in NODES:
            cluster.start(node)
        self.leader = cluster.await_leader()
        self.follower, self.receiver = (node for node in NODES if node != self.leader)
        self.store = Store(cluster, self.leader, mix.value_bytes, Values(mix.seed))

    def perform(self) -> None:
        self.store.fill()
        if "transfer" in self.mix.events:
            self.store.leave_behind(self.receiver)
        print(f"node {self.leader} leads, and the store is {self.cluster.data_share(self.leader):.0%} full", flush=True)
        asyncio.run(self.load())
        if self.cluster.deaths():
            return
        if "transfer" in self.mix.events:
            self.cluster.processes.wait("a snapshot transfer", self.has_transferred)
        self.store.write([b"SET", b"afterwards", b"1"])

    def has_transferred(self) -> bool:
        return TRANSFER_MESSAGE in self.cluster.log(self.receiver)

    def nodes_for(self, kind: str) -> list[int]:
        if self.mix.target != "all":
            return [self.leader if self.mix.target == "leader" else self.follower]
        # A node may close its clients while it replaces its data.
        needs_service = kind in (*READING_WATCHERS, "publisher", "replacer")
        return [self.leader, self.follower] if needs_service else list(NODES)

    async def load(self) -> None:
        random = Random(self.mix.seed)
        async with asyncio.TaskGroup() as tasks:
            clients = []
            # All clients of a kind begin together, as they do after a restart of their fleet.
            delays: defaultdict[str, float] = defaultdict(lambda: random.uniform(0, self.seconds / 4))
            for kind, protocol in (*BASE_CLIENTS, *self.mix.clients.elements()):
                node = random.choice(self.nodes_for(kind))
                client = Client(kind, protocol, node, self.store, Random(random.random()), self.tallies[kind, protocol])
                clients.append(tasks.create_task(client.run(delays[kind])))
            for event, share in self.mix.events.items():
                tasks.create_task(self.cause(event, share * self.seconds))
            end = time.monotonic() + self.seconds
            while time.monotonic() < end and not self.cluster.deaths():
                await asyncio.sleep(0.2)
            if "transfer" in self.mix.events:
                print(
                    f"transfer to node {self.receiver}: {'complete' if self.has_transferred() else 'incomplete'} at the end of the load"
                )
            for task in clients:
                task.cancel()

    async def cause(self, event: str, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        if event == "transfer":
            self.cluster.start(self.receiver)
            return
        # A node that is short of memory may refuse a backup.
        try:
            backup = await asyncio.to_thread(self.cluster.ask, "backup", "backup.image")
            print(f"backup: {'complete' if backup.returncode == 0 else backup.stderr.strip()}")
        except subprocess.TimeoutExpired:
            print("backup: incomplete")

    def report_clients(self) -> list[str]:
        failures = []
        for (kind, protocol), tally in sorted(self.tallies.items()):
            results = "".join(f", {count} {result}" for result, count in sorted(tally.results.items()))
            count = self.mix.clients.get((kind, protocol), 1)
            print(
                f"{count:5} {kind:16}{protocol:8}{tally.received_bytes // MIB:6} MiB read{results} {tally.last_refusal[:200]}".rstrip()
            )
            if tally.lost_watches:
                failures.append(f"{tally.lost_watches} reading watchers of {protocol} were closed")
        return failures


def report_memory(samples: dict[int, list[Usage]], memory_mib: int) -> list[str]:
    failures = []
    for node, usages in samples.items():
        process = max(usage.process_bytes for usage in usages) / MIB
        sockets = max(usage.socket_bytes for usage in usages) / MIB
        both = max(usage.process_bytes + usage.socket_bytes for usage in usages) / MIB
        print(f"peaks of node {node}: process {process:.0f} MiB, sockets {sockets:.0f} MiB, together {both:.0f} MiB")
        if both > memory_mib:
            failures.append(f"node {node} took {both:.0f} MiB")
    return failures


def run_mix(program: Path, memory_mib: int, mix: Mix, seconds: float) -> list[str]:
    """Returns the failures."""
    events = "".join(f", {event} after {share * seconds:.0f} s" for event, share in mix.events.items())
    print(
        f"\n== {memory_mib} MiB, seed {mix.seed}: values of {mix.value_bytes} bytes, clients at: {mix.target}{events}",
        flush=True,
    )
    # /tmp may be a tmpfs, whose files would count as the nodes' memory.
    with TemporaryDirectory(prefix="raftkv-memory-", dir="/var/tmp") as folder, ExitStack() as cleanup:
        cluster = Cluster(program, memory_mib, Path(folder), cleanup)
        run = Run(cluster, mix, seconds)
        # A thread would wait for Python's lock just when the load is highest.
        sampler = cleanup.enter_context(ProcessPoolExecutor(1, get_context("fork")))
        ports = {node: (cluster.ports[node], cluster.http_ports[node]) for node in NODES}
        end_mark = cluster.folder / "ended"
        samples = sampler.submit(sample, cluster.cgroups, ports, end_mark)
        failures = []
        try:
            run.perform()
        except (ServerError, OSError, subprocess.TimeoutExpired) as error:
            failures.append(str(error))
        finally:
            end_mark.touch()
        failures += cluster.deaths() + run.report_clients() + report_memory(samples.result(), memory_mib)
        if failures:
            for node in NODES:
                print(f"-- node {node}", *cluster.log(node).splitlines()[-8:], sep="\n")
        return failures
