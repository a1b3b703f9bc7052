"""etcd3gw on the HTTP port at $HTTP."""

import os

import etcd3gw

host, port = os.environ["HTTP"].split(":")
store = etcd3gw.client(host=host, port=int(port))
store.session.trust_env = False
assert len(store.members()) == 3 and store.status()["leader"]
events, cancel = store.watch_prefix("/app/")

assert store.create("/app/a", "1") and not store.create("/app/a", "2")
assert store.replace("/app/a", "1", "3") and not store.replace("/app/a", "1", "4")
lease = store.lease(ttl=60)
store.put("/app/b", "leased", lease=lease)
assert lease.refresh() == 60 and 0 < lease.ttl() <= 60 and lease.keys() == [b"/app/b"]
assert [value for value, _ in store.get_prefix("/app/", sort_order="descend")] == [b"leased", b"3"]
assert lease.revoke() and lease.refresh() == -1 and store.get("/app/b") == []
assert store.delete_prefix("/app/") and not store.delete("/app/a")
assert [next(events)["kv"].get("value") for _ in range(5)] == [b"1", b"3", b"leased", None, None]
cancel()

with store.lock("job", ttl=60) as lock:
    assert lock.is_acquired() and not store.lock("job").acquire()
assert store.lock("job").acquire()
store.put("done", "yes")
