"""Sells tickets from a stock in raftkv. The arguments are the addresses of the nodes."""

import os
import random
import sys
import time
import uuid
from collections.abc import Callable
from typing import Any, TypeVar

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

STOCK = "tickets/stock"
# A receipt must outlast all retries of its order. Otherwise a late retry would sell a second ticket.
RECEIPT_TTL_S = 24 * 3600
RETRY_FOR_S = 30
TRANSIENT_CODES = ("no_leader:", "busy:", "timeout:", "rate_limited:", "outcome_unknown:")

Result = TypeVar("Result")


def connect(addresses: list[str]) -> redis.Redis:
    options: dict[str, Any] = {
        # The client gives up a frozen node after these times, in seconds.
        "socket_timeout": 2,
        "socket_connect_timeout": 2,
        # The client must not repeat commands by itself, because it can't know which ones are safe to repeat.
        "retry": Retry(NoBackoff(), 0),
        "username": os.environ.get("RAFTKV_USER"),
        "password": os.environ.get("RAFTKV_PASSWORD"),
    }
    if certs := os.environ.get("RAFTKV_CERTS"):
        options["ssl"] = True
        options["ssl_ca_certs"] = f"{certs}/ca.pem"
        options["ssl_certfile"] = f"{certs}/cert.pem"
        options["ssl_keyfile"] = f"{certs}/key.pem"
    nodes = [(host, int(port)) for host, _, port in (address.rpartition(":") for address in addresses)]
    # Each node acts as a Redis Sentinel, and names the leader as the master.
    sentinel = redis.Sentinel(nodes, sentinel_kwargs=options, **options)
    store: redis.Redis = sentinel.master_for("mymaster", decode_responses=True)
    return store


def is_transient(error: redis.RedisError) -> bool:
    if isinstance(error, redis.AuthenticationError):
        return False
    if isinstance(error, redis.ResponseError):
        return str(error).startswith(TRANSIENT_CODES)
    # After these errors, the write may have been applied: redis-py also raises WatchError for a broken connection.
    return isinstance(error, (redis.ConnectionError, redis.TimeoutError, redis.WatchError))


def retry(action: Callable[[], Result]) -> Result:
    """Repeats `action` after transient errors. A failed attempt may have written, so `action` must be idempotent."""
    deadline = time.monotonic() + RETRY_FOR_S
    while True:
        try:
            return action()
        except redis.RedisError as error:
            if not is_transient(error) or time.monotonic() > deadline:
                raise
        time.sleep(random.uniform(0.05, 0.25))


def sell(store: redis.Redis, receipt: str) -> bool:
    """Takes one ticket from the stock, unless the key `receipt` exists. Returns False if the tickets are sold out."""
    with store.pipeline() as transaction:
        transaction.watch(STOCK, receipt)  # type: ignore[no-untyped-call]
        stock, earlier_sale = transaction.mget(STOCK, receipt)
        if earlier_sale is not None:
            return True
        left = int(stock or 0)
        if left == 0:
            return False
        transaction.multi()
        transaction.set(STOCK, left - 1)
        transaction.set(receipt, "sold", ex=RECEIPT_TTL_S)
        # If a watched key has changed since the WATCH, this call writes nothing and raises WatchError.
        transaction.execute()
        return True


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit("usage: tickets.py HOST:PORT...")
    store = connect(sys.argv[1:])
    retry(lambda: store.set(STOCK, 10))
    print("tickets at the start:", retry(lambda: store.get(STOCK)))

    # The order gets its id before the first attempt, so that all attempts use the same receipt.
    receipt = f"tickets/receipts/{uuid.uuid4()}"
    for step in ["after an order:", "after the same order again:"]:
        if not retry(lambda: sell(store, receipt)):
            sys.exit("the tickets are sold out")
        print(step, retry(lambda: store.get(STOCK)))

    ttl_s = retry(lambda: store.ttl(receipt))
    print("the receipt expires in", round(ttl_s / 3600), "hours")


if __name__ == "__main__":
    main()
