"""Three guests serve a fourth one, which records its history, while one fault follows the other."""

import subprocess
from collections.abc import Callable
from functools import partial

from src.processes import DEADLINE_S, ServerError

from .. import Violation
from ..cluster import ADDRESSES, Cluster, connect_to_switch
from ..guest import GuestProcess
from ..lab import Lab

CLIENT_NUMBER = 4
# With few keys and many reads, a read soon meets each lost write. A closed loop adapts to the speed of the guests.
LOAD = "--connections 6 --keys 8 --read-share 0.6 --read any --value-bytes 4000 --warmup-s 0 --duration-s 3000"
WRITES_BETWEEN_FAULTS = 40
# Frequent snapshots let the cuts also hit truncations and reused segments.
NODE_OPTIONS = "--snapshot-log-mib 1"


def await_writes(cluster: Cluster, leader: int) -> None:
    node = cluster.members[leader].node

    def revision() -> int:
        node.check_health()
        return int(node.status().get("revision", 0))

    goal = revision() + WRITES_BETWEEN_FAULTS
    cluster.lab.wait("the load goes on", lambda: revision() >= goal)


def await_successor(cluster: Cluster, leader: int) -> None:
    await_writes(cluster, cluster.await_leader(cluster.others(leader)))


def kill(cluster: Cluster, leader: int) -> None:
    cluster.members[leader].node.kill()
    await_successor(cluster, leader)
    cluster.members[leader].node.start()


def partition(cluster: Cluster, leader: int) -> None:
    """The clients reach the old leader until it has a successor. Some leave it only when it stops answering."""
    others = cluster.others(leader)
    cluster.switch.cut(leader, others)
    successor = cluster.await_leader(others)
    cluster.switch.cut(leader, [*others, CLIENT_NUMBER])
    await_writes(cluster, successor)
    cluster.switch.heal()


def pause(cluster: Cluster, leader: int) -> None:
    with cluster.members[leader].guest.paused():
        await_successor(cluster, leader)


def cut_power(count: int, cluster: Cluster, leader: int) -> None:
    victims = [leader, *cluster.lab.random.sample(cluster.others(leader), count - 1)]
    cluster.cut_power(victims)
    if count == 1:
        await_successor(cluster, leader)
    cluster.power_on(victims)


FAULTS: dict[str, Callable[[Cluster, int], None]] = {
    "a kill": kill,
    "a partition": partition,
    "a pause": pause,
    "a power cut of one guest": partial(cut_power, 1),
    "a power cut of two": partial(cut_power, 2),
    "a power cut of all three": partial(cut_power, 3),
}


def check_history(lab: Lab, history: str) -> str:
    file = lab.processes.folder / "history.log"
    file.write_text(history)
    command = [str(lab.programs.linearizability), file.name]
    verdict = subprocess.run(command, cwd=file.parent, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    if "not linearizable" in verdict.stdout:
        raise Violation(verdict.stdout[:2000])
    if verdict.returncode != 0:
        raise ServerError(verdict.stdout[:2000] + verdict.stderr)
    # A write without an answer fits almost any order, so a history with many of them proves little.
    if history.count("-> ok") < max(len(FAULTS) * WRITES_BETWEEN_FAULTS, 2 * history.count("-> unknown")):
        raise ServerError(f"too few writes were acknowledged; {verdict.stdout}")
    return verdict.stdout.strip()


def run(lab: Lab) -> str:
    cluster = Cluster(lab, NODE_OPTIONS)
    client = lab.boot(cluster.switch.qemu_options(CLIENT_NUMBER))
    connect_to_switch(client, CLIENT_NUMBER)
    leader = cluster.await_health()
    servers = ",".join(ADDRESSES.values())
    load = GuestProcess(
        client, f"exec raftkv-loadgen --servers {servers} {LOAD} --timeout-ms 5000 --history /tmp/history"
    )
    for member in cluster.members.values():
        member.volume.disk.ignores_flushes = lab.plants_fault
    names = lab.random.sample(list(FAULTS), len(FAULTS))
    for name in names:
        await_writes(cluster, leader)
        client.log(f"== {name}, while node {leader} leads")
        FAULTS[name](cluster, leader)
        leader = cluster.await_health()
    await_writes(cluster, leader)
    load.stop("INT")
    cluster.members[leader].node.scrub()
    return f"{', '.join(names)}\n{check_history(lab, client.run('cat /tmp/history'))}"
