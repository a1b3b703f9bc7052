"""Pauses the leader's guest, and its clocks, while the others replace a value and end a lease.

A client has asked the old leader for both by the time that it continues.
"""

import re

from src.processes import ServerError

from .. import Violation
from ..cluster import Cluster
from ..lab import Lab
from ..node import Connection, Node

ROUNDS = 3
WARNING = "this node runs on a virtual machine"


def expect(connection: Connection, line: str, expected: str) -> None:
    if (reply := connection.ask(line)) != expected:
        raise ServerError(f"{line} has got {reply}")


def pause_leader(cluster: Cluster, loses_packets: bool) -> str:
    """Packets for a paused guest wait in the queue of its host, or are lost during a migration."""
    leader = cluster.await_health()
    member, others = cluster.members[leader], cluster.others(leader)
    with member.node.connect() as reader, member.node.connect() as holder:
        lease = holder.ask("LEASE GRANT 600s")
        expect(reader, "PUT key old", "OK")
        expect(holder, f"LEASE KEEP {lease}", "OK")
        expect(reader, "GET key", "old")
        with member.guest.paused():
            if loses_packets:
                cluster.switch.cut(leader, others)
            with cluster.members[cluster.await_leader(others)].node.connect() as writer:
                expect(writer, "PUT key new", "OK")
                writer.ask(f"LEASE END {lease}")
                expect(writer, f"LEASE SHOW {lease}", "(nil)")
            reader.send("GET key")
            holder.send(f"LEASE KEEP {lease}")
        value, renewal = reader.receive(), holder.receive()
    cluster.switch.heal()
    report = (
        f"packets {'lost' if loses_packets else 'queued'}: the read got {value[:30]}, and the keep-alive {renewal[:30]}"
    )
    if not value.startswith(("new", "ERR")) or renewal == "OK":
        raise Violation(report)
    return report


def check_warning(node: Node) -> None:
    """Only a node without a setting warns of pauses. It knows its peers from its log."""
    if node.has_logged(WARNING):
        raise Violation("a node with a setting for lease reads has warned")
    node.kill()
    node.command = re.sub(r"--(config|peer|lease-reads) \S+", "", node.command)
    node.start()
    node.await_service()
    if sum(WARNING in line for line in node.process.output()) != 1:
        raise Violation("a node without a setting for lease reads has not warned once")


def run(lab: Lab) -> str:
    cluster = Cluster(lab, "--lease-reads on" if lab.plants_fault else "")
    reports = [pause_leader(cluster, loses_packets) for _ in range(ROUNDS) for loses_packets in (False, True)]
    check_warning(cluster.members[1].node)
    return "\n".join(reports)
