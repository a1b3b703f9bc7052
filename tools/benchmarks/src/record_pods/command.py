"""Reads the arguments, changes the pods, and writes the file. `tools/benchmarks/compare/src/storage/pods.rs` shows its format."""

import argparse
import random
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path

from src.processes import ServerError

from . import RecordingError
from .kubelet import Kubelet
from .servers import Servers
from .templates import NAMESPACES, template

MAGIC = b"pods v1\n"
# The creation and the binding make two more versions.
STATUSES = 8
CONTROLLER = "kube-controller-manager"


def encode_string(content: bytes) -> bytes:
    return struct.pack("<I", len(content)) + content


def encode_list(strings: list[bytes]) -> bytes:
    return struct.pack("<I", len(strings)) + b"".join(map(encode_string, strings))


class Pod:
    def __init__(self, servers: Servers, generator: random.Random) -> None:
        self.servers = servers
        submitted = template(generator)
        namespace = submitted["metadata"]["namespace"]
        created = servers.request(CONTROLLER, "POST", f"namespaces/{namespace}/pods", submitted)
        self.name: str = created["metadata"]["name"]
        self.uid: str = created["metadata"]["uid"]
        self.path = f"namespaces/{namespace}/pods/{self.name}"
        self.key = f"/registry/pods/{namespace}/{self.name}"
        self.kubelet = Kubelet(generator, created)
        self.statuses = self.kubelet.statuses()
        self.versions = [servers.stored_value(self.key)]

    def record_version(self) -> None:
        value = self.servers.stored_value(self.key)
        if value == self.versions[-1]:
            raise RecordingError(f"kube-apiserver has ignored a change of {self.name}")
        self.versions.append(value)

    def bind(self) -> None:
        binding = {"metadata": {"name": self.name}, "target": {"kind": "Node", "name": self.kubelet.node}}
        self.servers.request("kube-scheduler", "POST", f"{self.path}/binding", binding)
        self.record_version()

    def change_status(self) -> None:
        self.servers.request("kubelet", "PATCH", f"{self.path}/status", {"status": next(self.statuses)})
        self.record_version()

    def encode(self) -> bytes:
        identifiers = [each.encode() for each in (self.uid, *self.kubelet.container_ids)]
        return encode_string(self.key.encode()) + encode_list(identifiers) + encode_list(self.versions)


def record(servers: Servers, count: int) -> list[Pod]:
    for name in NAMESPACES:
        servers.request(CONTROLLER, "POST", "namespaces", {"metadata": {"name": name}})
        servers.request(CONTROLLER, "POST", f"namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
    pods = [Pod(servers, random.Random(seed)) for seed in range(count)]
    for pod in pods:
        pod.bind()
    for _ in range(STATUSES):
        # The timestamps in managedFields have whole seconds. Equal timestamps would make the versions too similar.
        time.sleep(1)
        for pod in pods:
            pod.change_status()
    return pods


def program(name: str) -> Path:
    path = shutil.which(name)
    if not path:
        raise argparse.ArgumentTypeError(f"{name}: no such program")
    return Path(path).absolute()


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/benchmarks/record-pods",
        description="Records pods for compare storage.",
        epilog="tools/release/clients grpc installs target/clients/conda/bin/kube-apiserver.",
    )
    parser.add_argument("file", type=Path, help="where the pods go")
    parser.add_argument("--count", type=int, default=400, help="number of pods (default: 400)")
    for name in ("raftkv", "kube-apiserver"):
        parser.add_argument(f"--{name}", type=program, default=name, metavar="PROGRAM", help="default: from the PATH")
    options = parser.parse_args(arguments)
    if not 1 <= options.count <= 30_000:
        parser.error("--count must be 1 to 30000")
    if not options.file.parent.is_dir():
        parser.error(f"{options.file.parent}: no such folder")
    return options


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    # Without a handler, SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        with tempfile.TemporaryDirectory(prefix="record-pods-") as folder, ExitStack() as cleanup:
            pods = record(Servers(options.raftkv, options.kube_apiserver, Path(folder), cleanup), options.count)
        options.file.write_bytes(MAGIC + b"".join(pod.encode() for pod in pods))
    except (RecordingError, ServerError, OSError, HTTPException, subprocess.CalledProcessError) as error:
        print(f"record-pods: {error}", file=sys.stderr)
        return 1
    sizes = [len(version) for pod in pods for version in pod.versions]
    print(
        f"{len(pods)} pods, {len(sizes)} versions of {min(sizes)} to {max(sizes)} bytes, mean {sum(sizes) // len(sizes)}"
    )
    return 0
