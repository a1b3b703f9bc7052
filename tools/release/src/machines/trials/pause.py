"""Pauses the leader's guest, and its clocks, while the others replace a value and end a lease.

A client has asked the old leader for both by the time that it continues.
"""

from src.processes import ServerError

from .. import Violation
from ..cluster import Cluster
from ..lab import Lab
from ..node import Connection

ROUNDS = 3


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


def run(lab: Lab) -> str:
    cluster = Cluster(lab, "--lease-reads on" if lab.plants_fault else "")
    reports = [pause_leader(cluster, loses_packets) for _ in range(ROUNDS) for loses_packets in (False, True)]
    return "\n".join(reports)
