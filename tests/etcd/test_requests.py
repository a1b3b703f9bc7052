"""Requests that chance seldom makes: bad input, the ends of leases and streams, and the services Lock and Election."""

from typing import Any

import grpc
import pytest

from comparison import Comparison, without_ids
from processes import DEADLINE_S, eventually
from rpc import Client, Message, path_of, prefix
from stores import Raftkv, Stores
from watches import Watches

TEN_YEARS_S = 10 * 365 * 86400
PUT = {"request_put": {"key": b"k", "value": b"new"}}
DELETE = {"request_delete_range": {"key": b"k"}}
DELETE_WITHOUT_END = {"request_delete_range": {"key": b"a", "range_end": b"\0"}}

ODD_REQUESTS: list[tuple[str, Message]] = [
    ("Range", {}),
    ("Range", {"range_end": b"\0"}),
    ("Range", {"key": b"k", "revision": -(2**63), "limit": -(2**63)}),
    ("Put", {}),
    ("Put", {"key": b"k", "lease": -1}),
    ("Put", {"key": b"k", "value": b"v", "ignore_value": True, "lease": 1, "ignore_lease": True}),
    ("Put", {"key": b"absent", "ignore_value": True, "lease": 99}),
    ("DeleteRange", {}),
    ("Txn", {}),
    ("Txn", {"success": [{}]}),
    ("Txn", {"compare": [{}]}),
    ("Txn", {"success": [PUT, PUT]}),
    ("Txn", {"failure": [PUT, DELETE]}),
    ("Txn", {"success": [{"request_txn": {"success": [PUT], "failure": [PUT]}}]}),
    ("Txn", {"success": [{"request_txn": {"success": [PUT]}}, {"request_txn": {"failure": [PUT]}}]}),
    ("Txn", {"success": [DELETE, DELETE]}),
    ("Txn", {"success": [DELETE_WITHOUT_END, {"request_put": {"key": b"A"}}]}),
    ("Compact", {"revision": 0}),
    ("Compact", {"revision": 0}),
    ("Compact", {"revision": -1}),
    ("Compact", {"revision": 1000}),
    ("LeaseGrant", {"ID": 1, "TTL": 0}),
    ("LeaseGrant", {"ID": 2, "TTL": -5}),
    ("LeaseGrant", {"ID": 3, "TTL": TEN_YEARS_S}),
    ("LeaseGrant", {"ID": 4, "TTL": 2**63 - 1}),
    ("LeaseGrant", {"ID": -5, "TTL": 3600}),
    ("LeaseTimeToLive", {"ID": -5}),
    ("LeaseRevoke", {"ID": -5}),
    ("LeaseRevoke", {}),
    ("LeaseTimeToLive", {}),
    ("LeaseKeepAlive", {}),
    ("Authenticate", {"name": "root", "password": "test"}),
    ("MemberRemove", {"ID": 12345}),
    ("MemberPromote", {"ID": 12345}),
    ("Lock", {"name": b"lock", "lease": 99}),
    ("Unlock", {}),
    ("Unlock", {"key": b"absent"}),
    ("Campaign", {"name": b"election", "lease": 99}),
    ("Leader", {"name": b"election"}),
    ("Proclaim", {}),
    ("Proclaim", {"leader": {"name": b"election", "key": b"election/1", "rev": 2, "lease": 1}}),
    ("Resign", {}),
]


def test_odd_requests_get_the_answers_of_etcd(both: Comparison) -> None:
    both.call("Put", key=b"k", value=b"old")
    for method, request in ODD_REQUESTS:
        both.call(method, **request)
    both.finish()


def test_requests_that_crash_etcd_3_5_are_refused(raftkv: Raftkv) -> None:
    client = raftkv.client()
    client.call("Put", key=b"k", value=b"old")
    for option in ["sort_order", "sort_target"]:
        answer = client.attempt("Range", key=b"k", **{option: 7})
        assert answer == {"code": "INVALID_ARGUMENT", "sentence": "etcdserver: invalid sort option"}
    put_of_deleted_key = {"request_put": {"key": b"k", "ignore_value": True}}
    assert client.attempt("Txn", success=[DELETE_WITHOUT_END, put_of_deleted_key])["code"] == "INVALID_ARGUMENT"
    assert client.call("Range", key=b"k")["kvs"][0]["value"] == b"old"


def test_the_intended_differences_from_etcd_hold(raftkv: Raftkv) -> None:
    client = raftkv.client()
    for field in ["target", "result"]:
        assert client.attempt("Txn", compare=[{"key": b"k", field: 9}])["code"] == "INVALID_ARGUMENT"
    siblings = [{"request_txn": {"success": [operation]}} for operation in [PUT, DELETE]]
    assert client.attempt("Txn", success=siblings)["sentence"] == "etcdserver: duplicate key given in txn request"
    assert client.call("LeaseGrant", TTL=9_000_000_000)["TTL"] // TEN_YEARS_S == 1
    client.call("Compact", revision=client.call("Put", key=b"k")["header"]["revision"])
    assert client.call("Txn", success=[{"request_range": {"key": b"k", "revision": -1}}])["succeeded"]


def code_of_raw_call(client: Client, path: str, request: bytes) -> Any:
    call = client.channel.unary_unary(path).future(request, timeout=DEADLINE_S)
    return call.code()


def test_unknown_methods_and_damaged_messages_get_the_codes_of_etcd(both: Comparison) -> None:
    calls = [
        ("/etcdserverpb.KV/Unknown", b""),
        ("/unknown.Service/Range", b""),
        (path_of("Range"), b"\x0a\x05cut"),
        (path_of("Put"), b"\xff" * 11),
        (path_of("Range"), b"\x0a\x01k\xf8\x07\x01"),  # An unknown field follows the key.
    ]
    for call in calls:
        both.compare(str(call), code_of_raw_call(both.etcd, *call), code_of_raw_call(both.raftkv, *call))
    both.finish()


def test_a_watch_stream_goes_on_after_bad_requests_and_after_the_client_has_closed_its_half(both: Comparison) -> None:
    def converse(client: Client) -> list[Message]:
        stream = client.stream("Watch")
        stream.send()
        stream.send(cancel_request={"watch_id": 5})
        stream.send(create_request={"key": b"b", "range_end": b"a"})
        stream.send(create_request={"key": b"k", "watch_id": 7, "filters": [9]})
        stream.send(create_request={"key": b"k", "watch_id": 7})
        stream.close_sending_half()
        answers = [stream.receive() for _ in range(3)]
        client.call("Put", key=b"k", value=b"v")
        return [*answers, stream.receive()]

    both.compare("the stream", without_ids(converse(both.etcd)), without_ids(converse(both.raftkv)))
    both.finish()


def test_a_watch_from_the_revision_of_a_compaction_gets_its_delete(both: Comparison) -> None:
    both.call("Put", key=b"k", value=b"v")
    revision = both.call("DeleteRange", key=b"k")["header"]["revision"]
    both.call("Put", key=b"other")
    both.call("Compact", revision=revision, physical=True)
    answers = []
    for client in [both.etcd, both.raftkv]:
        watches = Watches(client)
        watches.create(key=b"k", start_revision=revision)
        answers.append(without_ids(watches.receive()))
    both.compare("the watch", *answers)
    both.finish()


def test_each_node_of_an_idle_cluster_reports_progress_up_to_the_last_write(stores: Stores) -> None:
    store = stores.tested()
    streams = [Watches(store.client(node)) for node in store.nodes]
    for watches in streams:
        watches.create(key=b"quiet")
    revision = store.client().call("Put", key=b"other")["header"]["revision"]
    for watches in streams:
        watches.await_progress(revision)
        assert watches.progress == revision


def test_an_expired_lease_deletes_its_keys_at_one_revision(both: Comparison) -> None:
    def expire(client: Client) -> Message:
        watches = Watches(client)
        watches.create(**prefix(b"k"), prev_kv=True, filters=["NOPUT"])
        client.call("LeaseGrant", ID=1, TTL=3)
        client.call("Txn", success=[{"request_put": {"key": key, "lease": 1}} for key in [b"k1", b"k2"]])
        return watches.receive()

    both.compare("the events", without_ids(expire(both.etcd)), without_ids(expire(both.raftkv)))
    both.call("LeaseKeepAlive", ID=1)
    both.call("LeaseTimeToLive", ID=1)
    both.finish()


def test_a_node_without_a_leader_ends_streams_that_need_one_and_serves_serializable_reads(stores: Stores) -> None:
    store = stores.tested()
    survivor, other = store.followers()
    client = store.client(survivor)
    client.call("Put", key=b"k", value=b"v")
    needs_leader = (("hasleader", "true"),)
    stream = client.channel.stream_stream(path_of("Watch"))(iter([b"\x0a\x00"]), DEADLINE_S, needs_leader)
    next(stream)
    store.leader().process.kill()
    other.process.kill()
    assert (stream.code(), stream.details()) == (grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
    read = client.channel.unary_unary(path_of("Range")).future(b"\x0a\x01k", DEADLINE_S, needs_leader)
    assert (read.code(), read.details()) == (grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
    assert client.call("Range", key=b"k", serializable=True)["kvs"][0]["value"] == b"v"
    assert "leader" not in client.call("Status")


def await_count(client: Client, keys: bytes, count: int) -> None:
    eventually(f"{count} keys exist", lambda: client.call("Range", **prefix(keys)).get("count", 0) == count)


def test_the_lock_service_answers_like_etcd(both: Comparison) -> None:
    for lease in [10, 11, 12]:
        both.call("LeaseGrant", ID=lease, TTL=3600)
    held = both.call("Lock", name=b"lock", lease=10)
    for client in [both.etcd, both.raftkv]:
        abandoned = client.begin("Lock", name=b"lock", lease=11)
        await_count(client, b"lock/", 2)
        waiter = client.begin("Lock", name=b"lock", lease=12)
        await_count(client, b"lock/", 3)
        abandoned.cancel()
        await_count(client, b"lock/", 2)
        assert not waiter.done()
        client.call("Unlock", key=held["key"])
        waiter.result()
    both.call("Range", **prefix(b"lock/"))
    both.finish()
    # Unlike etcd, raftkv puts the key of a holder that asks again.
    assert both.raftkv.call("Lock", name=b"lock", lease=12)["key"] == b"lock/c"


def test_the_election_service_answers_like_etcd(both: Comparison) -> None:
    for lease in [10, 11]:
        both.call("LeaseGrant", ID=lease, TTL=3600)
    leader = both.call("Campaign", name=b"election", lease=10, value=b"first")["leader"]
    observers = [client.ask_stream("Observe", name=b"election") for client in [both.etcd, both.raftkv]]

    def compare_observers() -> None:
        both.compare("Observe", *(observer.receive()["kv"] for observer in observers))

    compare_observers()
    both.call("Proclaim", leader=leader, value=b"second")
    compare_observers()
    both.call("Leader", name=b"election")
    rivals = []
    for client in [both.etcd, both.raftkv]:
        rivals.append(client.begin("Campaign", name=b"election", lease=11, value=b"third"))
        await_count(client, b"election/", 2)
    both.call("Resign", leader=leader)
    for rival in rivals:
        rival.result()
    compare_observers()
    both.call("Proclaim", leader=leader, value=b"late")
    both.call("Resign", leader=leader)
    # The headers differ on purpose: etcd names the revision before the put of the new value.
    again = {"name": b"election", "lease": 11, "value": b"fourth"}
    both.compare("Campaign", *(client.call("Campaign", **again)["leader"] for client in [both.etcd, both.raftkv]))
    both.call("Leader", name=b"election")
    both.finish()


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
def test_a_call_without_a_lease_gets_a_lease_of_a_minute(stores: Stores, method: str) -> None:
    client = stores.tested().client()
    client.call(method, name=b"name")
    lease = client.call("Range", **prefix(b"name/"))["kvs"][0]["lease"]
    assert client.call("LeaseTimeToLive", ID=lease)["grantedTTL"] == 60
