"""The largest requests, answers and crowds that etcd's users have."""

import itertools
import random
import signal
from collections import deque
from collections.abc import Iterable
from typing import Any

import pytest

from comparison import Comparison
from processes import eventually
from rpc import Client, Message, Stream, decode, encode, prefix
from stores import Raftkv, Stores
from watches import Watches

MIB = 1 << 20
REQUEST_BYTES_MAX = 3 * MIB // 2
WAITERS = 10_000


def call_all(client: Client, method: str, requests: Iterable[Message]) -> None:
    """Keeps a few requests in flight."""
    calls: deque[Any] = deque()
    for request in requests:
        calls.append(client.begin(method, **request))
        if len(calls) >= 8:
            calls.popleft().result()
    for call in calls:
        call.result()


def numbered(number: int) -> bytes:
    return b"k/%06d" % number


def fill(client: Client, count: int, value: bytes) -> None:
    puts = ({"request_put": {"key": numbered(number), "value": value}} for number in range(count))
    batches = iter(lambda: list(itertools.islice(puts, 100)), [])
    call_all(client, "Txn", ({"success": batch} for batch in batches))


def count_of(client: Client, keys: bytes, **options: Any) -> int:
    return int(client.call("Range", **prefix(keys), count_only=True, **options).get("count", 0))


def count_deletes(stream: Stream, revision: int) -> list[int]:
    """Checks the events of one revision, and returns their number in each fragment."""
    counts: list[int] = []
    for message in stream:
        for number, event in enumerate(message.get("events", []), sum(counts)):
            assert (event["type"], event["kv"]) == (1, {"key": numbered(number), "mod_revision": revision})
            assert (event["prev_kv"]["key"], event["prev_kv"]["value"]) == (numbered(number), b"value")
        counts.append(len(message.get("events", [])))
        if not message.get("fragment"):
            break
    return counts


def test_a_delete_of_600_000_keys_is_one_revision_for_readers_and_watchers(raftkv: Raftkv) -> None:
    """On a small machine, etcd answers this delete with a timeout."""
    keys = 600_000
    writer = raftkv.client(raftkv.leader())
    fill(writer, keys, b"value")
    readers = [raftkv.client(node) for node in raftkv.nodes]
    whole, fragmented = (raftkv.client(node).stream("Watch") for node in raftkv.followers())
    assert [count_of(reader, b"k/") for reader in readers] == [keys] * 3
    whole.send(create_request=prefix(b"k/") | {"prev_kv": True})
    fragmented.send(create_request=prefix(b"k/") | {"prev_kv": True, "fragment": True})
    before = whole.receive()["header"]
    fragmented.receive()

    delete = writer.begin("DeleteRange", **prefix(b"k/"))

    def is_deleted() -> bool:
        counts = {count_of(reader, b"k/", serializable=True) for reader in readers}
        assert counts <= {0, keys}, "a read sees a part of the delete"
        return counts == {0} or (delete.done() and delete.exception())

    eventually("all nodes have deleted the keys", is_deleted)
    answer = decode("DeleteRange", delete.result())
    revision = before["revision"] + 1
    assert (answer["deleted"], answer["header"]["revision"]) == (keys, revision)
    assert count_deletes(whole, revision) == [keys]
    fragments = count_deletes(fragmented, revision)
    assert sum(fragments) == keys and len(fragments) > 1
    assert count_of(writer, b"k/", revision=before["revision"]) == keys
    assert writer.call("Status")["raftTerm"] == before["raft_term"], "the delete has caused an election"


def test_etcdctl_gets_a_lock_after_10_000_waiters(stores: Stores) -> None:
    """etcdctl queues with a transaction that reads the oldest key of the whole prefix."""
    store = stores.tested()
    client = store.client()
    fill(client, WAITERS, b"")
    lock = store.site.start("etcdctl", [*store.etcdctl(), "lock", "k"])
    lock.await_that("etcdctl waits", lambda: count_of(client, b"k/") == WAITERS + 1)
    client.call("DeleteRange", key=numbered(1), range_end=numbered(WAITERS))
    assert lock.output() == ""
    client.call("DeleteRange", key=numbered(0))
    lock.await_output("k/")
    assert lock.stop(signal.SIGINT) == 0
    assert count_of(client, b"k/") == 0


def test_the_lock_service_serves_10_000_waiters_in_their_order(raftkv: Raftkv) -> None:
    """etcd reads the whole queue for each waiter, and would take minutes."""
    client = raftkv.client()
    leases = range(1, WAITERS + 1)
    call_all(client, "LeaseGrant", ({"ID": lease, "TTL": 3600} for lease in leases))
    connections = [raftkv.client(node) for node in raftkv.nodes]
    calls = {lease: connections[lease % 3].begin("Lock", name=b"lock", lease=lease) for lease in leases}

    def all_wait() -> bool:
        errors = [call.exception() for call in calls.values() if call.done() and call.exception()]
        assert not errors, f"{len(errors)} calls have failed, such as {errors[0]}"
        return count_of(client, b"lock/") == WAITERS

    eventually("all callers wait", all_wait)
    queue = client.call("Range", **prefix(b"lock/"), sort_target="CREATE", sort_order="ASCEND")["kvs"]
    for handovers, waiter in enumerate(queue[:200]):
        assert decode("Lock", calls[waiter["lease"]].result())["key"] == waiter["key"]
        assert sum(call.done() for call in calls.values()) == handovers + 1, "two callers hold the lock"
        client.call("Unlock", key=waiter["key"])
    for connection in connections:
        connection.close()
    eventually("the callers that gave up have left the queue", lambda: count_of(client, b"lock/") <= 1)


def test_5_000_watches_on_one_stream_get_their_events_beside_a_busy_watch(stores: Stores) -> None:
    count = 5000
    store = stores.tested()
    client = store.client(store.followers()[0])
    watches = Watches(client)
    for number in range(count):
        watches.stream.send(create_request={"key": numbered(number)})
    assert [watches.await_flag("created").get("watch_id", 0) for _ in range(count)] == list(range(count))
    busy = watches.create(**prefix(b"k/"))["watch_id"]

    def assert_events_of(numbers: range) -> None:
        fill(client, count, b"value")
        watches.await_progress(client.revision())
        events = watches.take_events()
        assert len(events.pop(busy)) == count
        keys = {watch: [event["kv"]["key"] for event in events[watch]] for watch in events}
        assert keys == {number: [numbered(number)] for number in numbers}

    assert_events_of(range(count))
    for watch in range(0, count, 2):
        watches.stream.send(cancel_request={"watch_id": watch})
    assert {watches.await_flag("canceled").get("watch_id", 0) for _ in range(count // 2)} == set(range(0, count, 2))
    assert_events_of(range(1, count, 2))


@pytest.mark.parametrize("method", ["Range", "RangeStream"])
def test_a_range_of_110_mb_arrives_whole_and_takes_little_memory(raftkv: Raftkv, method: str) -> None:
    count = 10_000
    value = random.Random(0).randbytes(11_000)
    fill(raftkv.client(raftkv.leader()), count + 1, value)
    node = raftkv.followers()[0]
    client = raftkv.client(node)
    assert count_of(client, b"k/") == count + 1
    # A snapshot that is being written would add to the peak.
    raftkv.ask("snapshot")
    node.process.reset_peak_memory()
    memory_before_mib = node.process.peak_memory_mib()

    parts = [answer.get("range_response", answer) for answer in client.ask_stream(method, **prefix(b"k/"), limit=count)]
    records = [record for part in parts for record in part.get("kvs", [])]
    assert [record["key"] for record in records] == [numbered(number) for number in range(count)]
    assert all(record["value"] == value for record in records)
    assert (parts[-1]["count"], parts[-1]["more"], "header" in parts[-1]) == (count + 1, True, True)
    assert all(part.keys() == {"kvs"} for part in parts[:-1])
    assert node.process.peak_memory_mib() - memory_before_mib < 50


def put_of_size(size: int) -> Message:
    value = random.Random(size).randbytes(size)
    while len(encode("Put", {"key": b"k", "value": value})) > size:
        value = value[:-1]
    return {"key": b"k", "value": value}


def test_requests_around_the_limit_of_one_and_a_half_mib_get_the_answers_of_etcd(both: Comparison) -> None:
    # etcd counts a header of its own, with up to 20 bytes, against the limit.
    largest = put_of_size(REQUEST_BYTES_MAX - 32)
    assert "header" in both.call("Put", **largest)
    assert "header" in both.call("Txn", success=[{"request_put": largest}], failure=[])
    both.call("Put", **largest, prev_kv=True)
    both.call("Range", key=b"k")
    too_large = put_of_size(REQUEST_BYTES_MAX + 1)
    assert both.call("Put", **too_large)["sentence"] == "etcdserver: request is too large"
    both.call("Txn", success=[{"request_put": too_large}])
    both.call("Put", **put_of_size(2 * MIB))
    assert both.call("Put", **put_of_size(2 * MIB + 1))["code"] == "RESOURCE_EXHAUSTED"
    both.call("Put", **put_of_size(10 * MIB))
    both.call("DeleteRange", key=b"k", prev_kv=True)
    both.finish()


def test_the_largest_value_reaches_watchers_and_survives_a_restart(stores: Stores) -> None:
    store = stores.tested()
    client = store.client(store.followers()[0])
    watches = Watches(client)
    watches.create(key=b"k", prev_kv=True, filters=["NODELETE"])
    old, new = put_of_size(REQUEST_BYTES_MAX - 33), put_of_size(REQUEST_BYTES_MAX - 32)
    client.call("Put", **old)
    client.call("Put", **new)
    watches.await_progress(client.revision())
    event = watches.take_events()[0][-1]
    assert (event["prev_kv"]["value"], event["kv"]["value"]) == (old["value"], new["value"])
    for node in store.nodes:
        node.process.kill()
    store.start()
    assert store.client().call("Range", key=b"k")["kvs"][0]["value"] == new["value"]
