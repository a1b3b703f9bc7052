"""The behaviour of each kind of client. A client connects again after each error, and runs until it is canceled."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from random import Random

from src.processes import HOST

from .cluster import LARGE_BYTES, LARGE_KEYS, PREFIX, WATCHED_KEY, Store
from .protocols import LIST_FORMS, PROTOCOLS, Connection, Refusal, Resp

SLOW_BYTES_PER_S = (50_000, 1_000_000)
READING_WATCHERS = ("reading-watcher", "slow-watcher")
WATCHED_INTERVAL_S = 3
# This share of the reading watchers follows all keys. More of them would only measure the speed of this program.
BROAD_WATCHER_SHARE = 0.02


@dataclass
class Tally:
    """The results of all clients of one kind and protocol."""

    results: Counter[str] = field(default_factory=Counter)
    received_bytes: int = 0
    last_refusal: str = ""
    lost_watches: int = 0


@dataclass
class Client:
    kind: str
    protocol: str
    node: int
    store: Store
    random: Random
    tally: Tally

    async def run(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        while True:
            try:
                connection = await self.connect()
            except OSError:
                self.tally.results["unreachable"] += 1
            else:
                await self.use(connection)
            await asyncio.sleep(self.random.uniform(0.5, 1.5))

    async def connect(self) -> Connection:
        protocol = PROTOCOLS[self.protocol]
        ports = self.store.cluster.http_ports if protocol.uses_http_port else self.store.cluster.ports
        rate = {"slow": self.random.choice(SLOW_BYTES_PER_S), "stalled": 0}.get(self.kind.split("-")[0])
        return protocol(*await asyncio.open_connection(HOST, ports[self.node]), rate)

    async def use(self, connection: Connection) -> None:
        try:
            while not connection.writer.is_closing():
                self.tally.results[await self.request(connection)] += 1
        except (Refusal, EOFError, OSError) as error:
            self.tally.lost_watches += self.kind in READING_WATCHERS and connection.is_watching
            self.tally.results["refused" if isinstance(error, Refusal) else "closed"] += 1
            if isinstance(error, Refusal):
                self.tally.last_refusal = str(error)
        finally:
            self.tally.received_bytes += connection.received_bytes
            connection.writer.transport.abort()

    async def request(self, connection: Connection) -> str:
        match self.kind:
            case "fast-list" | "slow-list" | "stalled-list":
                await connection.scan(PREFIX, self.random.choice(LIST_FORMS))
            case "reading-watcher" | "slow-watcher" | "stalled-watcher":
                # Redis's protocol can't report a compaction, so the node would have to close a subscriber that lags.
                is_broad = self.protocol != "resp" and self.random.random() < BROAD_WATCHER_SHARE
                await connection.watch(PREFIX if is_broad or self.kind == "stalled-watcher" else WATCHED_KEY)
                connection.writer.close()
                return "compacted"
            case "get" | "stalled-get":
                await connection.get(self.random.choice(LARGE_KEYS))
            case "writer":
                await connection.put(self.random.choice(LARGE_KEYS), self.store.values.take(LARGE_BYTES))
            case "publisher":
                await asyncio.sleep(WATCHED_INTERVAL_S)
                await connection.put(WATCHED_KEY, self.store.values.take(LARGE_BYTES))
            case "replacer":
                assert isinstance(connection, Resp)
                # A list reaches the last keys last, so it keeps their old values longest.
                await connection.ask(*self.store.batch(-(self.tally.results["answered"] + 1) % self.store.batches))
        return "answered"
