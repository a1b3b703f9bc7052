"""The behaviour of each kind of client. A client connects again after each error, and runs until it is canceled."""

import asyncio
import socket
from collections import Counter
from dataclasses import dataclass, field
from random import Random

from src.processes import HOST

from .cluster import LARGE_BYTES, LARGE_KEYS, MODERATE_KEY, PREFIX, WATCHED_KEY, Store
from .protocols import LIST_FORMS, PROTOCOLS, Connection, Refusal, Resp

SLOW_BYTES_PER_S = (60_000, 1_000_000)
# With the usual buffers, the slowest client would leave its socket alone for seconds, which the node may take for a stall.
SLOWEST_BUFFER_BYTES = 8 * 1024
USUAL_BUFFER_BYTES = 64 * 1024
MODERATE_BYTES = 100_000
PIPELINED_PAIRS = 100
READING_WATCHERS = ("reading-watcher", "slow-watcher")
WATCHED_INTERVAL_S = 3
# This share of the reading watchers follows all keys. More of them would only measure the speed of this program.
BROAD_WATCHER_SHARE = 0.02


async def connect(
    protocol: type[Connection], port: int, bytes_per_s: int | None = None, segment_bytes: int | None = None
) -> Connection:
    link = socket.socket()
    is_slowest = bytes_per_s == min(SLOW_BYTES_PER_S)
    try:
        link.setblocking(False)
        if is_slowest:
            link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOWEST_BUFFER_BYTES)
        if segment_bytes:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_bytes)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(link, (HOST, port))
    except BaseException:
        link.close()
        raise
    limit = SLOWEST_BUFFER_BYTES if is_slowest else USUAL_BUFFER_BYTES
    return protocol(*await asyncio.open_connection(sock=link, limit=limit), bytes_per_s)


@dataclass
class Tally:
    """The results of all clients of one kind and protocol."""

    results: Counter[str] = field(default_factory=Counter)
    received_bytes: int = 0
    last_refusal: str = ""
    lost_watches: int = 0
    # The connections that the node has closed after it had answered them, although they kept sending and reading.
    lost_connections: int = 0


@dataclass
class Client:
    kind: str
    protocol: str
    node: int
    store: Store
    random: Random
    tally: Tally
    segment_bytes: int | None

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
        return await connect(protocol, ports[self.node], rate, self.segment_bytes)

    async def use(self, connection: Connection) -> None:
        try:
            while not connection.writer.is_closing():
                self.tally.results[await self.request(connection)] += 1
        except (Refusal, EOFError, OSError) as error:
            self.tally.lost_watches += self.kind in READING_WATCHERS and connection.is_watching
            is_healthy = not self.kind.startswith("stalled") and self.node != self.store.receiver
            self.tally.lost_connections += (
                is_healthy and connection.received_bytes > 0 and not isinstance(error, Refusal)
            )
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
            case "writer" | "slow-writer":
                await connection.put(self.random.choice(LARGE_KEYS), self.store.values.take(LARGE_BYTES))
            case "pipeline":
                assert isinstance(connection, Resp)
                await connection.pipeline(MODERATE_KEY, self.store.values.take(MODERATE_BYTES), PIPELINED_PAIRS)
            case "publisher":
                await asyncio.sleep(WATCHED_INTERVAL_S)
                await connection.put(WATCHED_KEY, self.store.values.take(LARGE_BYTES))
            case "replacer":
                assert isinstance(connection, Resp)
                # A list reaches the last keys last, so it keeps their old values longest.
                await connection.ask(*self.store.batch(-(self.tally.results["answered"] + 1) % self.store.batches))
        return "answered"
