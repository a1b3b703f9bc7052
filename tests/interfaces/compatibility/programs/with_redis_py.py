"""redis-py, in both versions of the protocol, on the node at $NODE."""

import os

import redis

for protocol in (2, 3):
    url = f"redis://{os.environ['NODE']}/0?protocol={protocol}"
    store, other = redis.from_url(url, client_name="test"), redis.from_url(url)
    assert store.ping() and store.flushdb() and store.info()["loading"] == 0
    assert store.command()["get"]["arity"] == 2
    assert store.set("k", b"\0\xff", ex=100, nx=True) and not store.set("k", "", nx=True)
    assert store.mget("k", "absent") == [b"\0\xff", None] and 0 < store.ttl("k") <= 100
    assert store.pipeline().incr("n").incrbyfloat("n", 0.5).delete("n").execute() == [1, 1.5, 1]

    with store.pipeline() as guarded:
        guarded.watch("k")
        other.set("k", "changed")
        guarded.multi()
        try:
            guarded.set("k", "lost").execute()
        except redis.WatchError:
            pass
    assert store.get("k") == b"changed"

    bulk = store.pipeline(transaction=False)
    for at in range(20_000):
        bulk.set(f"bulk:{at}", at)
    assert all(bulk.execute())
    assert len(set(store.scan_iter("bulk:*", count=500))) == len(store.keys("bulk:*")) == 20_000
store.set("done", "yes")
