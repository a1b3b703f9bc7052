"""Network namespaces, and a router that delays each packet between them. Many kernels lack netem, so it uses TUN devices."""

import fcntl
import os
import select
import struct
import subprocess
import threading
import time
from collections import deque

from . import DistanceError

NODES = 3
# Large packets keep the router's work small.
PACKET_BYTES_MAX = 65_000
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_PACKET_INFO = 0x1001
# The last byte of the destination in the header of an IPv4 packet.
DESTINATION_OFFSET = 19


def host(node: int) -> str:
    """The address of a node, whose number counts from 1."""
    return f"10.77.0.{node}"


def run(command: list[str], timeout_s: float = 30) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s)
    if done.returncode != 0:
        raise DistanceError(f"{' '.join(command)} has failed: {done.stderr.strip()}")
    return done.stdout


class Network:
    """The namespaces end with this process. The caller must itself be in a namespace of its own."""

    def __init__(self) -> None:
        self.round_trip_s = 0.0
        self.forwarded_bytes = 0
        self._holders: dict[int, subprocess.Popen[bytes]] = {}
        self._devices = {node: self._add(node) for node in range(1, NODES + 1)}
        threading.Thread(target=self._route, daemon=True).start()

    def inside(self, node: int, command: list[str]) -> list[str]:
        """The command that runs `command` in the namespace of `node`."""
        return ["nsenter", f"--target={self._holders[node].pid}", "--net", *command]

    def _add(self, node: int) -> int:
        holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        if holder.stdout is None or not holder.stdout.readline():
            raise DistanceError("a network namespace can't be created")
        self._holders[node] = holder
        name = f"far{node}"
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_WITHOUT_PACKET_INFO))
        run(["ip", "link", "set", name, "netns", str(holder.pid)])
        run(self.inside(node, ["ip", "link", "set", "lo", "up"]))
        run(self.inside(node, ["ip", "address", "add", f"{host(node)}/24", "dev", name]))
        run(self.inside(node, ["ip", "link", "set", name, "mtu", str(PACKET_BYTES_MAX), "txqueuelen", "10000", "up"]))
        return device

    def _route(self) -> None:
        # The due time, the device and the packet. The windows of TCP bound this queue.
        travelling: deque[tuple[float, int, bytes]] = deque()
        while True:
            timeout_s = max(0.0, travelling[0][0] - time.monotonic()) if travelling else None
            for source in select.select(list(self._devices.values()), [], [], timeout_s)[0]:
                packet = os.read(source, PACKET_BYTES_MAX)
                is_version_4 = packet[0] >> 4 == 4
                if is_version_4 and (target := self._devices.get(packet[DESTINATION_OFFSET])) is not None:
                    travelling.append((time.monotonic() + self.round_trip_s / 2, target, packet))
            while travelling and travelling[0][0] <= time.monotonic():
                _, target, packet = travelling.popleft()
                self.forwarded_bytes += os.write(target, packet)
