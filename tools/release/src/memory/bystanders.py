"""The clients that measure a node beside its load. Each runs in a process of its own, so that the load can't delay it."""

import asyncio
import time
from collections import Counter
from contextlib import suppress

from .clients import MODERATE_BYTES, connect
from .cluster import MODERATE_KEY
from .protocols import PROTOCOLS, Connection, Grpc, Refusal

NEAR_INTERVAL_S = 0.2
CROWD_CLIENTS = 10_000
CONNECTING_CLIENTS_MAX = 100
CROWD_KEY = b"crowd"
CONTROL_KEY = b"control"


def time_near_clients(ports: dict[str, int], seconds: float) -> tuple[dict[str, float], dict[str, float]]:
    """Writes and reads 100 KB in each protocol, and one byte as a control. Returns the longest times of both requests."""
    moderate_s, control_s = dict.fromkeys(ports, 0.0), dict.fromkeys(ports, 0.0)

    async def run(protocol: str, key: bytes, value: bytes, longest_s: dict[str, float]) -> None:
        connection = await connect(PROTOCOLS[protocol], ports[protocol])
        while True:
            for is_write in (True, False):
                began = time.monotonic()
                try:
                    with suppress(Refusal):
                        await (connection.put(key, value) if is_write else connection.get(key))
                finally:
                    longest_s[protocol] = max(longest_s[protocol], time.monotonic() - began)
                if connection.writer.is_closing():
                    connection = await connect(PROTOCOLS[protocol], ports[protocol])
            await asyncio.sleep(NEAR_INTERVAL_S)

    async def run_all() -> None:
        clients = [run(protocol, MODERATE_KEY, b"v" * MODERATE_BYTES, moderate_s) for protocol in ports]
        controls = [run(protocol, CONTROL_KEY, b"v", control_s) for protocol in ports]
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*clients, *controls), seconds)

    asyncio.run(run_all())
    return moderate_s, control_s


def gather_crowd(port: int, delay_s: float, seconds: float) -> tuple[Counter[str], float | None]:
    """Each client of gRPC reads a key, and watches it. Returns their results, and the time of the first refusal."""
    results: Counter[str] = Counter()
    refused_at: list[float] = []

    async def join(turn: asyncio.Semaphore) -> None:
        connection: Connection | None = None
        try:
            async with turn:
                connection = await connect(Grpc, port)
                await connection.get(CROWD_KEY)
            results["admitted"] += 1
            await connection.watch(CROWD_KEY)
        except (Refusal, EOFError, OSError) as error:
            if connection is None or connection.received_bytes == 0:
                results["refused"] += 1
                refused_at.append(time.monotonic())
            else:
                results["without a watch" if isinstance(error, Refusal) else "closed"] += 1
        finally:
            if connection:
                connection.writer.transport.abort()

    async def run_all() -> None:
        await asyncio.sleep(delay_s)
        turn = asyncio.Semaphore(CONNECTING_CLIENTS_MAX)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*(join(turn) for _ in range(CROWD_CLIENTS))), seconds - delay_s)

    asyncio.run(run_all())
    return results, min(refused_at, default=None)
