"""Runs one mix against a new cluster, and reports the results."""

import asyncio
import subprocess
import time
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from src.processes import ServerError

from .bystanders import gather_crowd, time_near_clients
from .cgroups import Usage, sample
from .clients import READING_WATCHERS, Client, Tally
from .cluster import MIB, NODES, TRANSFER_MESSAGE, Cluster, Store, Values
from .mix import Mix
from .protocols import PROTOCOLS

# Each run has these two clients. One changes the watched key, and the other replaces all ordinary keys in turn.
BASE_CLIENTS = [("publisher", "resp"), ("replacer", "resp")]
NEAR_WAIT_MAX_S = 1
# The node's safety margin begins at 70 %, and the samples may miss a short peak.
REFUSING_SHARE_MIN = 0.6


class Run:
    def __init__(self, cluster: Cluster, mix: Mix, seconds: float, processes: ProcessPoolExecutor) -> None:
        self.cluster = cluster
        self.mix = mix
        self.seconds = seconds
        self.processes = processes
        self.near_waits_s: dict[str, float] = {}
        self.control_waits_s: dict[str, float] = {}
        self.crowd: Counter[str] = Counter()
        self.refused_at_s: float | None = None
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
        node = self.measured_node()
        port, http_port = self.cluster.ports[node], self.cluster.http_ports[node]
        ports = {name: http_port if protocol.uses_http_port else port for name, protocol in PROTOCOLS.items()}
        near_waits = self.processes.submit(time_near_clients, ports, self.seconds)
        crowd = None
        if "crowd" in self.mix.events:
            crowd = self.processes.submit(
                gather_crowd, http_port, self.mix.events["crowd"] * self.seconds, self.seconds
            )
        asyncio.run(self.load())
        if self.cluster.deaths():
            return
        if crowd:
            self.crowd, self.refused_at_s = crowd.result()
        self.near_waits_s, self.control_waits_s = near_waits.result()
        if max(self.near_waits_s.values()) > NEAR_WAIT_MAX_S:
            print(self.cluster.ask("slow", "--limit=5").stdout)
        if "transfer" in self.mix.events:
            self.cluster.processes.wait("a snapshot transfer", self.has_transferred)
        self.store.write([b"SET", b"afterwards", b"1"])

    def has_transferred(self) -> bool:
        return TRANSFER_MESSAGE in self.cluster.log(self.receiver)

    def measured_node(self) -> int:
        return self.follower if self.mix.target == "follower" else self.leader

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
                client = Client(
                    kind,
                    protocol,
                    node,
                    self.store,
                    Random(random.random()),
                    self.tallies[kind, protocol],
                    self.mix.segment_bytes,
                )
                clients.append(tasks.create_task(client.run(delays[kind])))
            for event, share in self.mix.events.items():
                if event != "crowd":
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
            elif tally.lost_connections:
                failures.append(f"{tally.lost_connections} admitted connections of {kind} in {protocol} were closed")
        return failures

    def report_bystanders(self, usages: list[Usage], memory_mib: int) -> list[str]:
        for size, waits_s in (("100 KB", self.near_waits_s), ("1 byte", self.control_waits_s)):
            print(f"longest request of {size}:", ", ".join(f"{name} {s:.2f} s" for name, s in waits_s.items()))
        failures = [
            f"a request of 100 KB in {protocol} took {waited_s:.1f} s"
            for protocol, waited_s in self.near_waits_s.items()
            if waited_s > NEAR_WAIT_MAX_S
        ]
        if self.crowd:
            print("crowd:", ", ".join(f"{count} {result}" for result, count in sorted(self.crowd.items())))
        if self.crowd["closed"]:
            failures.append(f"{self.crowd['closed']} admitted clients of the crowd were closed")
        if self.refused_at_s is not None:
            around = [usage for usage in usages if abs(usage.at_s - self.refused_at_s) < 2] or usages
            used_mib = max(usage.process_bytes + usage.socket_bytes for usage in around) / MIB
            if used_mib < REFUSING_SHARE_MIN * memory_mib:
                failures.append(f"the node refused a connection while it used only {used_mib:.0f} MiB")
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


def run_mix(program: Path, memory_mib: int, mix: Mix, seconds: float, judges_clients: bool) -> list[str]:
    """Returns the failures."""
    events = "".join(f", {event} after {share * seconds:.0f} s" for event, share in mix.events.items())
    if mix.segment_bytes:
        events += f", segments of {mix.segment_bytes} bytes"
    print(
        f"\n== {memory_mib} MiB, seed {mix.seed}: values of {mix.value_bytes} bytes, clients at: {mix.target}{events}",
        flush=True,
    )
    # /tmp may be a tmpfs, whose files would count as the nodes' memory.
    with TemporaryDirectory(prefix="raftkv-memory-", dir="/var/tmp") as folder, ExitStack() as cleanup:
        cluster = Cluster(program, memory_mib, Path(folder), cleanup)
        # Threads would wait for Python's lock just when the load is highest.
        processes = cleanup.enter_context(ProcessPoolExecutor(3, get_context("fork")))
        run = Run(cluster, mix, seconds, processes)
        ports = {node: (cluster.ports[node], cluster.http_ports[node]) for node in NODES}
        end_mark = cluster.folder / "ended"
        samples = processes.submit(sample, cluster.cgroups, ports, end_mark)
        failures = []
        try:
            run.perform()
        except (ServerError, OSError, EOFError, subprocess.TimeoutExpired) as error:
            failures.append(repr(error))
        finally:
            end_mark.touch()
        of_clients = run.report_clients()
        failures += cluster.deaths() + report_memory(samples.result(), memory_mib)
        of_clients += run.report_bystanders(samples.result()[run.measured_node()], memory_mib)
        if judges_clients:
            failures += of_clients
        if failures:
            for node in NODES:
                lines = cluster.log(node).splitlines()
                print(f"-- node {node}", *(line for line in lines[:-8] if " net: " in line), *lines[-8:], sep="\n")
        return failures
