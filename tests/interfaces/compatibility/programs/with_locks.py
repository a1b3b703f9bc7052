"""redis-py's lock and the fixed windows of `limits`, on the node at $NODE."""

import os
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase

import limits
import redis
from redis.exceptions import LockNotOwnedError

URL = f"redis://{os.environ['NODE']}"


def check_lock(store: redis.Redis) -> None:
    first, second = store.lock("lock", timeout=1000), store.lock("lock", timeout=1000)
    assert first.acquire(blocking=False) and not second.acquire(blocking=False)
    assert first.owned() and second.locked() and not second.owned()
    assert first.extend(5000) and store.ttl("lock") > 5000
    assert first.reacquire() and store.ttl("lock") <= 1000
    first.release()
    assert second.acquire(blocking=False)

    # A holder whose lock has expired must not release the lock of its successor.
    second.extend(0.001, replace_ttl=True)
    assert first.acquire()
    with TestCase().assertRaises(LockNotOwnedError):
        second.release()
    first.release()
    assert not store.exists("lock")


def check_fixed_window() -> None:
    limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(URL))
    limit = limits.parse("30/day")
    with ThreadPoolExecutor(4) as threads:
        assert sum(threads.map(lambda _: limiter.hit(limit, "ada"), range(100))) == 30
    assert not limiter.test(limit, "ada") and limiter.hit(limit, "bob", cost=10)
    assert limiter.get_window_stats(limit, "bob").remaining == 20
    limiter.clear(limit, "ada")
    assert limiter.hit(limit, "ada")
    assert limiter.storage.reset() == 2


for protocol in (2, 3):
    check_lock(redis.from_url(URL, protocol=protocol))
check_fixed_window()
redis.from_url(URL).set("done", "yes")
