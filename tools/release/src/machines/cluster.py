"""Three guests with one node each. Each has another file system."""

from collections.abc import Collection
from dataclasses import dataclass

from .guest import NODE_PORTS, Guest
from .lab import Lab
from .node import LONG_TIMEOUTS, Node
from .switch import Switch, address_of
from .volume import Format, Volume

VOLUME_FORMATS = {1: Format("ext4", 512), 2: Format("xfs", 4096), 3: Format("btrfs", 512)}
ADDRESSES = {number: f"{address_of(number)}:{NODE_PORTS[0]}" for number in VOLUME_FORMATS}


@dataclass(frozen=True)
class Member:
    guest: Guest
    volume: Volume
    node: Node


def connect_to_switch(guest: Guest, number: int) -> None:
    guest.run(f"ip link set eth1 up; ip address add {address_of(number)}/24 dev eth1")


class Cluster:
    def __init__(self, lab: Lab, options: str) -> None:
        self.lab = lab
        self.switch = Switch(lab.processes.cleanup)
        self.members = {number: self.add_member(number, options) for number in VOLUME_FORMATS}
        self.power_on(self.members)

    def add_member(self, number: int, options: str) -> Member:
        volume = self.lab.add_volume(f"data{number}", VOLUME_FORMATS[number])
        guest = self.lab.add_guest(f"guest{number}", [*volume.qemu_options(), *self.switch.qemu_options(number)])
        peers = " ".join(f"--peer {peer}={address}" for peer, address in ADDRESSES.items())
        options = f"--id {number} {peers} --data-dir /{volume.name}/raftkv {LONG_TIMEOUTS} {options}"
        return Member(guest, volume, Node(guest, options, host=address_of(number)))

    def power_on(self, numbers: Collection[int]) -> None:
        for number in numbers:
            self.members[number].volume.disk.power_on()
            self.members[number].guest.power_on()
        for number in numbers:
            member = self.members[number]
            member.guest.await_boot()
            connect_to_switch(member.guest, number)
            member.volume.mount(member.guest)
            member.node.start()

    def cut_power(self, numbers: Collection[int]) -> None:
        """The guests stop before they are killed, so that no survivor has time to flush its writes."""
        members = [self.members[number] for number in numbers]
        for member in members:
            member.guest.freeze()
        for member in members:
            member.volume.disk.cut()
            member.guest.power_off()

    def others(self, number: int) -> list[int]:
        return [other for other in self.members if other != number]

    def await_leader(self, numbers: Collection[int]) -> int:
        """Returns the one of these members that leads, once it has committed a write."""
        leaders: list[int] = []

        def has_leader() -> bool:
            for number in numbers:
                self.members[number].node.check_health()
            nodes = {number: self.members[number].node for number in numbers}
            leading = (number for number, node in nodes.items() if node.status().get("role") == "leader")
            leaders.extend(number for number in leading if nodes[number].ask("PUT probe 1") == "OK")
            return bool(leaders)

        self.lab.wait(f"one of the nodes {list(numbers)} leads", has_leader)
        return leaders[-1]

    def await_health(self) -> int:
        """Returns the leader, once `raftkv status --check` finds no problem."""
        self.await_leader(self.members)
        first = self.members[1]

        def is_healthy() -> bool:
            for member in self.members.values():
                member.node.check_health()
            return first.guest.attempt(first.node.client_command("status --check"))[0]

        self.lab.wait("status --check passes", is_healthy)
        return self.await_leader(self.members)
