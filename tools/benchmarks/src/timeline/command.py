"""Reads the arguments, records the trace, and prints the report."""

import argparse
import gc
import math
import os
import re
import sys

from . import TimelineError, perf, report
from .batches import Cluster
from .processes import Process, inspect, pair_sockets
from .threads import build_threads, core_time_by_thread

SECONDS_MIN = 0.01
# A busy core causes up to a million events a second, and the tool keeps all events in memory.
SECONDS_MAX = 5


def positive(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not 0 < number < math.inf:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return number


def named_pid(text: str) -> tuple[str, int]:
    found = re.fullmatch(r"([\w-]+)=([0-9]{1,10})", text)
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} does not have the form NAME=PID, such as leader=4711")
    return found[1], int(found[2])


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/benchmarks/timeline",
        description="Traces running processes with perf, and shows where the time of a request goes.",
        epilog="Example: tools/benchmarks/timeline --rate 4000 leader=101 b=102 c=103 load=104",
    )
    processes = "first the server that the clients load, then its followers and the load generator"
    parser.add_argument("processes", nargs="+", type=named_pid, metavar="NAME=PID", help=processes)
    parser.add_argument("--seconds", type=positive, default=0.5, help="length of the window (default: 0.5)")
    rate = parser.add_mutually_exclusive_group()
    rate.add_argument("--rate", type=positive, metavar="PER_SECOND", help="requests a second during the tracing")
    size = "size of a request; the rate then follows from the bytes that the clients send"
    rate.add_argument("--request-bytes", type=positive, metavar="BYTES", help=size)
    arguments = parser.parse_intermixed_args(words)
    if not SECONDS_MIN <= arguments.seconds <= SECONDS_MAX:
        parser.error(f"--seconds must be between {SECONDS_MIN} and {SECONDS_MAX}, not {arguments.seconds:g}")
    if any(len(set(column)) < len(column) for column in zip(*arguments.processes)):
        parser.error("each process needs its own name and its own id")
    return arguments


def analyse(processes: list[Process], events: list[perf.Event], arguments: argparse.Namespace, cores: int) -> str:
    window = perf.choose_window(events, round(arguments.seconds * 1e9))
    threads = build_threads(processes, events, window)
    cluster = Cluster(processes, threads)
    sends = cluster.client_sends(window)
    rate: float | None = arguments.rate
    if arguments.request_bytes:
        if not sends:
            raise TimelineError("No named client sent bytes to the first process, so --request-bytes gives no rate.")
        rate = sum(send.result for send in sends) / arguments.request_bytes / (window.length / 1e9)
    parts = [report.summary(window, sends, rate)]
    parts += report.time_tables(threads, core_time_by_thread(events, window, cores), window, rate)
    if batches := cluster.batches(window):
        parts += report.timeline(batches, threads)
    else:
        parts.append("The window holds no whole batch. Name the loaded server first, and name the load generator too.")
    return "\n\n".join(parts)


def main(words: list[str]) -> int:
    arguments = parse_arguments(words)
    # The collector would scan the growing lists of events again and again, and they hold no cycles.
    gc.disable()
    try:
        processes = [inspect(name, pid) for name, pid in arguments.processes]
        pair_sockets(processes)
        events = perf.record(round(arguments.seconds * 1e9))
        print(analyse(processes, events, arguments, os.cpu_count() or 1))
    except TimelineError as error:
        print(f"timeline: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
