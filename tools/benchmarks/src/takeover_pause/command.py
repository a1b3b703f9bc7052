"""Compares the pause of a takeover with a restart of etcd on the same data.

Fills etcd with keys of the size of pods, and stops it. In each round, both programs start on a copy of these data. The
pause lasts from the start of the members to the first acknowledged write. All members run on loopback.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path

from src.processes import Processes

WRITERS = 16
TIMEOUT_S = 150
RETRY_PAUSE_S = 0.02
# A write that waits for an election would hide the moment at which the cluster serves.
ATTEMPT_S = 0.25
MIB = 1024 * 1024


@dataclass
class Ports:
    peer: int
    client: int


@dataclass
class Start:
    pause_s: float
    processor_s: float
    resident_mib: float


def free_ports(folder: Path, members: int) -> list[Ports]:
    with contextlib.ExitStack() as cleanup:
        processes = Processes(folder, cleanup)
        return [Ports(processes.reserve_port(), processes.reserve_port()) for _ in range(members)]


@contextlib.contextmanager
def cluster(program: list[str], folder: Path, members: list[Ports]) -> Iterator[list[int]]:
    """Runs the members, and yields their process ids."""
    initial = ",".join(f"m{number}=http://127.0.0.1:{ports.peer}" for number, ports in enumerate(members))
    with contextlib.ExitStack() as cleanup:
        processes = Processes(folder, cleanup)
        for number, ports in enumerate(members):
            peer, client = f"http://127.0.0.1:{ports.peer}", f"http://127.0.0.1:{ports.client}"
            flags = [f"--name=m{number}", f"--data-dir=m{number}", f"--initial-cluster={initial}"]
            flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
            processes.spawn(f"m{number}", *program, *flags)
        yield [process.pid for process in processes.running.values()]
        for name in list(processes.running):
            processes.stop(name)


def call(connection: http.client.HTTPConnection, method: str, **fields: bytes | bool) -> dict[str, str]:
    body = {
        name: value if isinstance(value, bool) else base64.b64encode(value).decode() for name, value in fields.items()
    }
    connection.request("POST", f"/v3/kv/{method}", json.dumps(body))
    response = connection.getresponse()
    answer: dict[str, str] = json.loads(response.read())
    if response.status != 200:
        raise OSError(f"{method}: {answer}")
    return answer


def await_write(members: list[Ports]) -> None:
    deadline = time.monotonic() + TIMEOUT_S

    def write_through(ports: Ports) -> None:
        while not written and time.monotonic() < deadline:
            connection = http.client.HTTPConnection("127.0.0.1", ports.client, timeout=ATTEMPT_S)
            with contextlib.closing(connection), contextlib.suppress(OSError, ValueError, http.client.HTTPException):
                call(connection, "put", key=b"probe")
                written.append(ports)
            time.sleep(RETRY_PAUSE_S)

    written: list[Ports] = []
    writers = ThreadPoolExecutor(len(members))
    next(as_completed(writers.submit(write_through, ports) for ports in members))
    writers.shutdown(wait=False)
    if not written:
        raise SystemExit(f"no write has succeeded within {TIMEOUT_S} s; --directory keeps the logs")


def fill(port: int, keys: int, value_bytes: int) -> None:
    def put_share(writer: int) -> None:
        values = random.Random(writer)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            for _ in range(writer, keys, WRITERS):
                key = f"/registry/pods/default/web-{values.getrandbits(64):016x}"
                call(connection, "put", key=key.encode(), value=values.randbytes(value_bytes))

    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(put_share, range(WRITERS)))


def prepare(folder: Path, arguments: argparse.Namespace) -> list[Ports]:
    """Fills etcd, unless an earlier run has left its data. Those data name the ports."""
    record = folder / "ports.json"
    if not record.exists():
        folder.mkdir(parents=True)
        members = free_ports(folder, arguments.members)
        with cluster([arguments.etcd], folder, members):
            await_write(members)
            fill(members[0].client, arguments.keys, arguments.value_bytes)
        record.write_text(json.dumps([[ports.peer, ports.client] for ports in members]))
    return [Ports(*pair) for pair in json.loads(record.read_text())]


def usage(process: int) -> tuple[float, float]:
    """The processor time in seconds, and the peak of the resident memory in MiB."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    peak_kib = Path(f"/proc/{process}/status").read_text().partition("VmHWM:")[2].split()[0]
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(peak_kib) / 1024


def measure(program: list[str], original: Path, copy: Path, members: list[Ports], keys: int) -> Start:
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(original, copy)
    os.sync()
    begun = time.monotonic()
    with cluster(program, copy, members) as processes:
        await_write(members)
        pause_s = time.monotonic() - begun
        processor_s, resident_mib = map(statistics.mean, zip(*map(usage, processes), strict=True))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", members[0].client, timeout=TIMEOUT_S)) as link:
            count = call(link, "range", key=b"/registry/", range_end=b"/registry0", count_only=True).get("count", 0)
        if int(count) != keys:
            raise SystemExit(f"{program[0]} has {count} of {keys} keys")
    return Start(pause_s, processor_s, resident_mib)


def compare(directory: Path, arguments: argparse.Namespace) -> None:
    original = directory / f"{arguments.members}-members-{arguments.keys}-keys-{arguments.value_bytes}-bytes"
    members = prepare(original, arguments)
    print(f"etcd's database has {(original / 'm0/member/snap/db').stat().st_size / MIB:.0f} MiB")
    programs = {"etcd": [arguments.etcd]} | {path: [path, "etcd"] for path in arguments.raftkv}
    pauses: dict[str, list[float]] = {name: [] for name in programs}
    for _ in range(arguments.rounds):
        for name, program in programs.items():
            start = measure(program, original, directory / "copy", members, arguments.keys)
            pauses[name].append(start.pause_s)
            cost = f"{start.processor_s:.2f} s of processor time and {start.resident_mib:.0f} MiB for each member"
            print(f"{name}: first write after {start.pause_s:.2f} s; {cost}", flush=True)
    for name, times in pauses.items():
        median = statistics.median(times)
        print(f"median of {name}: {median:.2f} s, {median / statistics.median(pauses['etcd']):.2f} times that of etcd")


def absolute(program: str) -> str:
    """The members run in their own folder."""
    found = shutil.which(program)
    if found is None:
        raise argparse.ArgumentTypeError(f"{program} is no program")
    return os.path.abspath(found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("raftkv", nargs="+", type=absolute, help="release builds of raftkv")
    parser.add_argument("--etcd", type=absolute, default="etcd", help="the program etcd")
    parser.add_argument("--members", type=int, default=3, help="number of members")
    parser.add_argument("--keys", type=int, default=30_000, help="number of keys")
    parser.add_argument("--value-bytes", type=int, default=6000, help="size of each value")
    parser.add_argument("--rounds", type=int, default=5, help="starts of each program")
    parser.add_argument("--directory", type=Path, help="keeps the data and the logs there, and reuses the data")
    arguments = parser.parse_args()
    # The usual directory for temporary files may be a tmpfs.
    with tempfile.TemporaryDirectory(dir=".", prefix="takeover-pause-") as temporary:
        compare(arguments.directory or Path(temporary), arguments)
