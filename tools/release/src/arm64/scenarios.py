"""The checks of the arm64 program. The arguments are that program, an x86 program, and the build of page_size.c."""

import signal
import subprocess
import sys

from src.processes import ServerError

from .cluster import NODES, Cluster, Command, Failure, expect, temporary_cluster
from .golden import check_golden_clusters, check_golden_directories

# The Cortex-A53 has only ARMv8.0. On the Neoverse N1, the libraries choose the atomic instructions of ARMv8.1.
MACHINES = [("cortex-a53", 4096), ("neoverse-n1", 16384), ("cortex-a53", 65536)]
# The sizes reach each kind of mimalloc's pages.
VALUES = {f"small/{number}": f"value{number}" for number in range(2000)} | {
    f"large/{size}": "x" * size for size in (5_000, 70_000, 600_000, 1_500_000)
}
# C's char is unsigned on Arm. An error in Lua leaves C frames with longjmp.
SCRIPT = """
local is_done = pcall(error, 'expected')
return tostring(is_done) .. ' ' .. redis.call('incrby', KEYS[1], -5) .. ' ' .. string.byte('\\200') .. ' ' .. 7 / 2
"""


def write_values(cluster: Cluster, prefix: str) -> dict[str, str]:
    values = {prefix + key: value for key, value in VALUES.items()}
    cluster.ask("import", "-", input_text="".join(f"PUT {key} {value}\n" for key, value in values.items()))
    return values


def check_values(cluster: Cluster, values: dict[str, str]) -> None:
    """Each node must answer from its own state."""
    commands = "".join(f"GET {key}\n" for key in values)
    for node in cluster.running_nodes():

        def has_all_values(node: int = node) -> bool:
            return cluster.ask("client", "--read=any", node=node, input_text=commands).split() == list(values.values())

        cluster.processes.wait(f"node {node} has all {len(values)} values", has_all_values)


def check_other_protocols(cluster: Cluster, node: int) -> None:
    expect("the Lua script", cluster.redis_cli(node, "EVAL", SCRIPT, "1", f"counter{node}"), "false -5 200 3.5")
    expect("gRPC's put", cluster.etcdctl(node, "put", "grpc", f"at node {node}"), "OK")
    expect("gRPC's get", cluster.etcdctl(node, "get", "grpc", "--print-value-only"), f"at node {node}")


def check_arm64_cluster(arm64: Command) -> None:
    with temporary_cluster(arm64) as cluster:
        for node in NODES:
            cluster.start(node, arm64)
        leader = cluster.await_leader()
        values = write_values(cluster, "first/")
        check_other_protocols(cluster, leader)
        cluster.ask("snapshot")

        cluster.kill(leader)
        values |= write_values(cluster, "second/")
        cluster.start(leader, arm64)
        check_values(cluster, values)

        cluster.stop_all()
        for node in NODES:
            cluster.start(node, arm64)
        check_values(cluster, values)


def check_mixed_cluster(arm64: Command, x86: Command) -> None:
    """Each architecture leads once. Then each node starts on the data that the other architecture has written."""
    with temporary_cluster(x86) as cluster:
        for node, program in zip(NODES, [x86, arm64, arm64]):
            cluster.start(node, program)
        cluster.await_leader()
        values: dict[str, str] = {}
        for leader, follower in [(1, 2), (2, 1)]:
            cluster.ask("transfer", str(leader))
            expect("the leader", str(cluster.await_leader()), str(leader))
            values |= write_values(cluster, f"leader{leader}/")
            check_other_protocols(cluster, follower)
            if leader == 1:
                cluster.ask("snapshot")
        check_values(cluster, values)

        cluster.stop_all()
        for node, program in zip(NODES, [arm64, x86, x86]):
            cluster.start(node, program)
        check_values(cluster, values)


def emulates_page_size(qemu: Command, probe: str, page_bytes: int) -> bool:
    return subprocess.run([*qemu, probe], capture_output=True, text=True, check=False).stdout == f"{page_bytes}\n"


def check_all(program: str, x86: str, probe: str) -> None:
    arm64 = ["qemu-aarch64", "-cpu", "cortex-a53", program]
    print("== a mixed cluster with an x86 node", flush=True)
    check_mixed_cluster(arm64, [x86])
    print("== the data directories that x86 releases have written", flush=True)
    check_golden_directories(arm64, [x86])
    check_golden_clusters(arm64, [x86])
    for processor, page_bytes in MACHINES:
        qemu = ["qemu-aarch64", "-cpu", processor] + (["-p", str(page_bytes)] if page_bytes > 4096 else [])
        print(f"== three nodes on a {processor} with pages of {page_bytes // 1024} KiB", flush=True)
        if not emulates_page_size(qemu, probe, page_bytes):
            raise Failure("this version of qemu can't emulate that page size; Debian 12 has a version that can")
        check_arm64_cluster([*qemu, program])
    print("all clusters passed")


if __name__ == "__main__":
    # An exception stops the nodes, and deletes their folders.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        check_all(*sys.argv[1:])
    except (Failure, ServerError, subprocess.TimeoutExpired) as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit(130)
