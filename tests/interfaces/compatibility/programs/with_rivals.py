"""20 clients compete for redis-py's lock and for a fixed window of `limits`. The nodes in $SENTINELS are their sentinels.

For each line of its input, the program lets the clients make progress, and then answers `competing`. The clients never pause,
so the test kills the leader in the middle of their commands. After the input's end, the program checks the totals.
"""

import os
import sys
import threading
from collections import Counter
from collections.abc import Callable
from typing import TypeVar

import limits
import redis
from redis.exceptions import LockNotOwnedError

CLIENTS = 20
LIMIT = limits.parse("50/day")
# The progress for each line of the input.
TURNS, WINDOWS = 20, 3
SENTINELS = os.environ["SENTINELS"]
Result = TypeVar("Result")


class Tally:
    """The clients' own record. It lies outside of the cluster, so a lost write can't hide a violation."""

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.holder = threading.Lock()
        self.turns = 0
        # The clients move on when a window is full. So the kill always meets a window with room.
        self.window = 0
        self.admitted: Counter[int] = Counter()
        self.is_running = True

    def await_progress(self) -> None:
        with self.changed:
            turns, window = self.turns + TURNS, self.window + WINDOWS
            self.changed.wait_for(lambda: self.turns >= turns and self.window >= window)


def repeat(command: Callable[[], Result]) -> Result:
    """Repeats a command after the errors of a failover. A failed attempt may have taken effect."""
    for _ in range(1000):
        try:
            return command()
        except (redis.ConnectionError, redis.TimeoutError):
            continue
        except redis.ResponseError as error:
            if not str(error).startswith(("outcome_unknown", "no_leader")):
                raise
    raise AssertionError("the cluster does not recover")


def connect() -> redis.Redis:
    addresses = [address.split(":") for address in SENTINELS.split(",")]
    return redis.Sentinel([(host, int(port)) for host, port in addresses]).master_for("mymaster")


def try_lock(store: redis.Redis, token: bytes) -> None:
    # The lock has no lifetime, so a slow machine can't cause a second holder.
    lock = store.lock("lock")
    # An attempt whose answer was lost may have acquired the lock.
    if not repeat(lambda: lock.acquire(blocking=False, token=token) or store.get("lock") == token):
        return
    assert tally.holder.acquire(blocking=False), "the lock has two holders"
    turns = int(repeat(lambda: store.get("turns")) or 0)
    assert turns == tally.turns, f"the cluster has {turns} of {tally.turns} turns"
    repeat(lambda: store.set("turns", turns + 1))
    assert repeat(lambda: store.get("lock")) == token, "the holder has lost the lock"
    with tally.changed:
        tally.turns += 1
        tally.changed.notify()
    tally.holder.release()
    try:
        # `release` forgets its token at the first attempt.
        repeat(lambda: lock.do_release(token))
    except LockNotOwnedError:
        pass  # An attempt whose answer was lost has released the lock.


def try_limit(limiter: limits.strategies.RateLimiter) -> None:
    window = tally.window
    is_admitted = repeat(lambda: limiter.hit(LIMIT, str(window)))
    with tally.changed:
        if is_admitted:
            tally.admitted[window] += 1
        else:
            tally.window = max(tally.window, window + 1)
            tally.changed.notify()


def compete(token: bytes) -> None:
    store = connect()
    storage = limits.storage.storage_from_string(f"redis+sentinel://{SENTINELS}/mymaster")
    limiter = limits.strategies.FixedWindowRateLimiter(storage)
    while tally.is_running:
        try_lock(store, token)
        try_limit(limiter)


def abort(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


threading.excepthook = abort
tally = Tally()
clients = [threading.Thread(target=compete, args=[b"client %d" % number]) for number in range(CLIENTS)]
for client in clients:
    client.start()
for _ in sys.stdin:
    tally.await_progress()
    print("competing", flush=True)
tally.is_running = False
for client in clients:
    client.join()

assert max(tally.admitted.values()) == LIMIT.amount, f"a window admits too many: {tally.admitted}"
# At the kill, each client can lose the answer to one hit that has counted.
lost = sum(LIMIT.amount - tally.admitted[window] for window in range(tally.window))
assert lost <= CLIENTS, f"the windows admit too few: {tally.admitted}"
assert int(connect().get("turns")) == tally.turns
