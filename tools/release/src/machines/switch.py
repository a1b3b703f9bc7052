"""An Ethernet switch between the guests. qemu sends each frame to it as a datagram on loopback."""

import socket
import threading
from contextlib import ExitStack, suppress

from src.processes import HOST

FRAME_BYTES_MAX = 65536
# The positions of the last byte of each hardware address in a frame. That byte is the guest's number.
DESTINATION, SOURCE = 5, 11


def address_of(number: int) -> str:
    return f"10.1.0.{number}"


class Switch:
    def __init__(self, cleanup: ExitStack) -> None:
        self.socket = cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self.socket.bind((HOST, 0))
        # Pairs of guests whose frames are lost in both directions.
        self.cut_links: set[frozenset[int]] = set()
        threading.Thread(target=self.forward, daemon=True).start()

    def qemu_options(self, number: int) -> list[str]:
        return [
            *("-netdev", f"socket,id=switch,udp={HOST}:{self.socket.getsockname()[1]},localaddr={HOST}:0"),
            *("-device", f"virtio-net-pci,netdev=switch,mac=52:54:00:00:01:{number:02x},romfile="),
        ]

    def cut(self, number: int, others: list[int]) -> None:
        self.cut_links = {frozenset((number, other)) for other in others}

    def heal(self) -> None:
        self.cut_links = set()

    def forward(self) -> None:
        """Like a real switch, this one learns each guest's port from its frames."""
        ports: dict[int, tuple[str, int]] = {}
        with suppress(OSError):
            while True:
                frame, sender = self.socket.recvfrom(FRAME_BYTES_MAX)
                source, is_broadcast = frame[SOURCE], frame[0] & 1
                ports[source] = sender
                for number, port in ports.items():
                    is_addressed = number != source if is_broadcast else number == frame[DESTINATION]
                    if is_addressed and frozenset((source, number)) not in self.cut_links:
                        self.socket.sendto(frame, port)
