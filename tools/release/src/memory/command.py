"""Fills three nodes to 90 %, each in a real cgroup, and runs random mixes of clients against them.

A run fails if a node is killed, if its process and its sockets together exceed the limit, if an admitted client that
keeps sending and reading is closed, if a near client's request of 100 KB takes over 1 s, if the node refuses a connection far
from its safety margin, or if the cluster takes no write afterwards. A seed repeats the mix, but not its timing.

The nodes' cgroups lie below this program's own cgroup, or below the folder that RAFTKV_CGROUP names. Under cgroup v2,
name a cgroup without processes that has "memory" in cgroup.subtree_control. The exit status is 77 if this machine
can't run the check.
"""

import argparse
import dataclasses
import random
import resource
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from .cgroups import Cgroup, list_sockets
from .cluster import MIB
from .mix import CLIENT_KINDS, EVENTS, TARGETS, VALUE_SIZES, draw
from .protocols import PROTOCOLS
from .run import run_mix

REPOSITORY = Path(__file__).resolve().parents[4]
KINDS = (*CLIENT_KINDS, *EVENTS)
UNSUITED_STATUS = 77


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "tools/release/memory", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--program", type=Path, help="default: a release build of this checkout")
    add("--sizes", type=int, nargs="+", default=[256, 1024], metavar="MIB", help="default: 256 1024")
    add("--seeds", type=int, nargs="+", default=random.sample(range(10**6), 5), help="default: five random seeds")
    add("--seconds", type=float, default=60, help="the time of each load; default: 60")
    add("--connections", type=int, default=1000, help="default: 1000")
    add("--kinds", nargs="+", choices=KINDS, default=KINDS, metavar="KIND", help=f"default: {' '.join(KINDS)}")
    add("--protocols", nargs="+", choices=PROTOCOLS, default=list(PROTOCOLS), help="default: all")
    add("--value-bytes", type=int, choices=VALUE_SIZES, help="the size of the stored values; default: by the seed")
    add("--target", choices=TARGETS, help="the nodes that get the connections; default: by the seed")
    add(
        "--memory-only",
        action="store_true",
        help="do not judge the clients' waits and closed connections; for a slow machine",
    )
    add("--check", action="store_true", help="only find out whether this machine can run the check")
    return parser.parse_args(arguments)


def build(package: str) -> Path:
    subprocess.run(
        ["cargo", "build", "--locked", "--release", f"--package={package}", "--target-dir=target"],
        cwd=REPOSITORY,
        check=True,
    )
    return REPOSITORY / "target/release" / package


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    try:
        with ExitStack() as cleanup:
            Cgroup("probe", 256 * MIB, cleanup)
        list_sockets()
    except OSError as error:
        print(f"the check needs ss, and the right to limit a cgroup's memory; see --help: {error}", file=sys.stderr)
        return UNSUITED_STATUS
    if options.check:
        return 0
    # The nodes and their cgroups must also go after SIGTERM.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    program = options.program.resolve() if options.program else build("raftkv")
    results = {}
    for size in options.sizes:
        for seed in options.seeds:
            mix = draw(seed, options.connections, options.kinds, options.protocols)
            mix = dataclasses.replace(
                mix, value_bytes=options.value_bytes or mix.value_bytes, target=options.target or mix.target
            )
            results[size, seed] = run_mix(program, size, mix, options.seconds, judges_clients=not options.memory_only)
    print()
    for (size, seed), failures in results.items():
        print(f"--sizes {size} --seeds {seed}:", f"FAILED: {'; '.join(failures)}" if failures else "passed")
    return 1 if any(results.values()) else 0
