"""Cuts the power of a disk in the middle of an operation."""

from typing import Protocol

from src.processes import ServerError

from .disk import VolatileDisk

ATTEMPTS_PER_CUT = 8


class Operation(Protocol):
    def prepare(self) -> None:
        """No cut falls into this step."""

    def perform(self) -> None:
        """Must also return when the disk loses its power."""

    def is_under_way(self) -> bool:
        """Whether a cut at this moment of `perform` would interrupt the operation."""

    def recover(self) -> None:
        """Starts the node again after a cut, and checks its data."""


def cut_during(operation: Operation, disk: VolatileDisk, cuts: int) -> None:
    """Each cut falls on a random request of the disk. A first attempt counts these requests.

    If the operation ends before its cut, the power fails right afterwards, and that cut does not count.
    """
    requests = 0
    for _ in range(1 + cuts * ATTEMPTS_PER_CUT):
        operation.prepare()
        before = disk.requests
        if requests:
            disk.cut_after(disk.random.randint(1, requests))
        disk.is_counting = operation.is_under_way
        operation.perform()
        if disk.has_power:
            requests = disk.requests - before
        else:
            cuts -= 1
        disk.cut()
        operation.recover()
        if cuts == 0:
            return
    raise ServerError("the operation keeps ending before its cut")
