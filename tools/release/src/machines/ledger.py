"""Writes to a node, and knows which values each key may have afterwards."""

import base64
from contextlib import suppress
from random import Random
from threading import Thread

from src.processes import ServerError

from . import Violation
from .node import Node

WRITERS = 3
KEYS_PER_WRITER = 16
VALUE_SIZES = (10, 10, 400, 5000, 40_000, 150_000)


class Ledger:
    def __init__(self, random: Random) -> None:
        self.randoms = [Random(random.random()) for _ in range(WRITERS)]
        self.pool = base64.b64encode(random.randbytes(max(VALUE_SIZES))).decode()
        # The last acknowledged value of each key, and those of its later writes without an answer.
        self.allowed = {f"{writer}/{key}": ["(nil)"] for writer in range(WRITERS) for key in range(KEYS_PER_WRITER)}
        self.acknowledged = [0] * WRITERS
        self.writers: list[Thread] = []

    def start_writers(self, node: Node, count: int) -> None:
        """Each writer ends after `count` writes, or at its first error."""
        self.writers = [Thread(target=self.write, args=[node, writer, count], daemon=True) for writer in range(WRITERS)]
        for writer in self.writers:
            writer.start()

    def is_writing(self) -> bool:
        return any(writer.is_alive() for writer in self.writers)

    def write(self, node: Node, writer: int, count: int) -> None:
        random = self.randoms[writer]
        with suppress(OSError), node.connect() as connection:
            for _ in range(count):
                # The higher keys change rarely, so they must survive in snapshots.
                key = f"{writer}/{int(random.random() ** 4 * KEYS_PER_WRITER)}"
                value = f"{random.getrandbits(64)}:{self.pool[: random.choice(VALUE_SIZES)]}"
                self.allowed[key].append(value)
                if connection.ask(f"PUT {key} {value}") != "OK":
                    return
                self.allowed[key] = [value]
                self.acknowledged[writer] += 1

    def verify(self, node: Node) -> None:
        with node.connect() as connection:
            for key, allowed in self.allowed.items():
                value = connection.ask(f"GET {key}")
                if value.startswith("ERR"):
                    raise ServerError(f"GET {key} has got {value}")
                if value not in allowed:
                    raise Violation(f"{key} is {value[:40]}, but {allowed[0][:40]} was acknowledged")
                # No later cut may take back a value that a client has read.
                allowed[:] = [value]
