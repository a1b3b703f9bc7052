"""Reads the arguments, enters namespaces of its own, and prints one row for each system and round trip."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from . import DistanceError
from .network import Network
from .systems import Etcd, Raftkv, System

INSIDE = "RAFTKV_DISTANCE_INSIDE"
# The kernel ends all nodes and removes all devices when the tool ends, even after a kill.
UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
MANY_CLIENTS = 64
HEADER = """\
| round trip, ms | system | 1 writer: p50, ms | p99, ms | 64 writers: per second | p99, ms | bytes between the nodes for a write | elections |
|---|---|---|---|---|---|---|---|"""


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tools/distance", description="Measures three distant nodes. It needs root.")
    parser.add_argument("programs", type=Path, help="folder with raftkv and loadgen; for --etcd also compare-etcd")
    parser.add_argument("--etcd", type=Path, metavar="PROGRAM", help="compare with this etcd; etcdctl is beside it")
    parser.add_argument("--round-trips-ms", type=float, nargs="+", default=[0, 1, 30], metavar="MS")
    parser.add_argument("--seconds", type=int, default=10, help="length of each load (default: 10)")
    parser.add_argument("--directory", type=Path, default=Path(), help="where the data go (default: here)")
    options = parser.parse_args(arguments)
    if not 1 <= options.seconds <= 3600:
        parser.error("--seconds must be 1 to 3600")
    if not all(0 <= ms <= 1000 for ms in options.round_trips_ms):
        parser.error("--round-trips-ms must be 0 to 1000")
    needed = [options.programs / "raftkv", options.programs / "loadgen"]
    if options.etcd:
        needed += [options.programs / "compare-etcd", options.etcd, options.etcd.with_name("etcdctl")]
    for program in needed:
        if not program.is_file():
            parser.error(f"{program}: no such program")
    return options


def measure(system: System, directory: Path, seconds: int) -> list[str]:
    """The cells of one row, after those of the round trip and the system."""
    with tempfile.TemporaryDirectory(prefix="distance-", dir=directory) as data, system.running(Path(data)):
        first = system.leadership()
        one = system.write(first.node, 1, seconds)
        bytes_before = system.network.forwarded_bytes
        many = system.write(first.node, MANY_CLIENTS, seconds)
        bytes_each = (system.network.forwarded_bytes - bytes_before) / many["count"]
        elections = system.leadership().term - first.term
    one_ms = [f"{one[figure] / 1000:.2f}" for figure in ("p50_us", "p99_us")]
    return [*one_ms, f"{many['per_second']:,.0f}", f"{many['p99_us'] / 1000:.2f}", f"{bytes_each:.0f}", str(elections)]


def compare(options: argparse.Namespace) -> None:
    network, programs = Network(), options.programs.resolve()
    systems: list[System] = [Raftkv(network, programs)]
    if options.etcd:
        systems.append(Etcd(network, programs, options.etcd.resolve()))
    print(HEADER)
    for round_trip_ms in options.round_trips_ms:
        network.round_trip_s = round_trip_ms / 1000
        for system in systems:
            cells = [f"{round_trip_ms:g}", system.name, *measure(system, options.directory, options.seconds)]
            print(f"| {' | '.join(cells)} |", flush=True)


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    try:
        if os.geteuid() != 0:
            raise DistanceError("only root can create network namespaces")
        if INSIDE not in os.environ:
            os.execvpe("unshare", [*UNSHARE, sys.executable, sys.argv[0], *arguments], {**os.environ, INSIDE: "1"})
        compare(options)
    except (DistanceError, OSError, subprocess.TimeoutExpired) as error:
        print(f"distance: {error}", file=sys.stderr)
        return 1
    return 0
