"""Uses the library etcd3 as its documentation does. The argument is a node's HOST:PORT.

This is a program of its own, because the library's generated code needs protobuf's implementation in pure Python.
"""

import io
import sys
from typing import Any

import etcd3  # type: ignore[import-untyped]


def use_keys(client: Any) -> None:
    client.put("/k/1", "one")
    assert client.put("/k/1", "uno", prev_kv=True).prev_kv.value == b"one"
    value, metadata = client.get("/k/1")
    assert (value, metadata.version) == (b"uno", 2)
    assert client.put_if_not_exists("/k/2", "two")
    assert not client.put_if_not_exists("/k/2", "again")
    assert client.replace("/k/2", "two", "dos")
    assert [value for value, _ in client.get_prefix("/k/", sort_order="descend")] == [b"dos", b"uno"]
    operations = client.transactions
    succeeded, answers = client.transaction([operations.version("/k/1") > 5], [], [operations.get("/k/2")])
    assert (succeeded, answers[0][0][0]) == (False, b"dos")
    assert client.delete_prefix("/k/").deleted == 2
    assert list(client.get_all()) == []


def use_watches_and_leases(client: Any) -> None:
    events, cancel = client.watch_prefix("/w/", prev_kv=True)
    lease = client.lease(60)
    client.put("/w/1", "leased", lease=lease)
    assert next(events).value == b"leased"
    assert (lease.granted_ttl, list(lease.keys), lease.refresh()[0].TTL) == (60, [b"/w/1"], 60)
    lease.revoke()
    event = next(events)
    assert isinstance(event, etcd3.events.DeleteEvent)
    assert event.prev_value == b"leased"
    cancel()
    assert list(events) == []


def use_locks(client: Any) -> None:
    with client.lock("name") as lock:
        assert lock.is_acquired()
        assert not client.put_if_not_exists(lock.key, "rival")
    assert not lock.is_acquired()


def use_maintenance(client: Any) -> None:
    assert client.status().leader.id in [member.id for member in client.members]
    assert list(client.list_alarms()) == []
    client.compact(client.put("/m", "v").header.revision, physical=True)
    client.defragment()
    assert isinstance(client.hash(), int)
    snapshot = io.BytesIO()
    client.snapshot(snapshot)
    assert snapshot.tell() % 512 == 32


def main() -> None:
    host, port = sys.argv[1].split(":")
    client = etcd3.client(host, int(port), timeout=60)
    use_keys(client)
    use_watches_and_leases(client)
    use_locks(client)
    use_maintenance(client)


if __name__ == "__main__":
    main()
