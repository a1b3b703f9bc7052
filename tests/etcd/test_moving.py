"""Moves the data of Kubernetes from etcd to raftkv, and back."""

import signal
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest

from apiserver import KINDS, UNCACHED, ApiServer, Watcher, path_of, version_of
from processes import eventually
from rpc import prefix
from stores import Store, Stores

REGISTRY = prefix(b"/registry/")


def fill(server: ApiServer) -> None:
    for resource in KINDS:
        for number in range(10):
            server.apply(resource, f"object-{number}", "new")
        server.apply(resource, "object-1", "changed")
        server.delete(f"{path_of(resource)}/object-2")
    server.create(path_of(UNCACHED), "large", stringData={"blob": "x" * (1 << 20)})


def objects(server: ApiServer) -> list[Any]:
    return [item for resource in KINDS for item in server.get(path_of(resource))["items"]]


def save_snapshot(store: Store) -> Path:
    snapshot = store.site.new_path("snapshot.db")
    store.site.run([*store.etcdctl(store.nodes[0]), "snapshot", "save", snapshot])
    return snapshot


def check_writes_and_watches(server: ApiServer, old_revision: int) -> None:
    for resource in KINDS:
        assert version_of(server.apply(resource, "object-3", "moved")) > old_revision
        # Version 0 reads from the cache, which must follow the new store.
        cached = f"{path_of(resource)}/object-3?resourceVersion=0"
        eventually("the cache has the write", lambda: server.get(cached)["metadata"]["labels"]["state"] == "moved")
        watcher = Watcher(server, path_of(resource))
        server.apply(resource, "object-4", "moved")
        server.delete(f"{path_of(resource)}/object-5")
        watcher.assert_events([("MODIFIED", "object-4", "moved"), ("DELETED", "object-5", "new")])


@pytest.mark.parametrize("source", ["snapshot", "database"])
def test_a_running_api_server_moves_from_etcd(stores: Stores, source: str) -> None:
    etcd = stores.etcd()
    server = ApiServer(etcd.site)
    server.start(etcd, "--event-ttl=30s")
    fill(server)
    server.create(path_of("events"), "event", involvedObject={"namespace": "default"})
    before = objects(server)

    # The server renews a Lease object by itself. The pause keeps such writes from falling between snapshot and stop.
    server.process.child.send_signal(signal.SIGSTOP)
    records = etcd.client().call("Range", **REGISTRY)
    file = save_snapshot(etcd) if source == "snapshot" else etcd.nodes[0].data / "member/snap/db"
    etcd.nodes[0].process.stop()
    store = stores.unstarted()
    store.nodes[0].address = etcd.nodes[0].address
    store.start_from(file)
    for node in store.nodes:
        assert store.client(node).call("Range", **REGISTRY)["kvs"] == records["kvs"]
    server.process.child.send_signal(signal.SIGCONT)

    server.await_readiness()
    assert objects(server) == before
    check_writes_and_watches(server, records["header"]["revision"])
    server.await_status(f"{path_of('events')}/event", HTTPStatus.NOT_FOUND)


def values(store: Store) -> dict[bytes, bytes]:
    return {record["key"]: record["value"] for record in store.client().call("Range", **REGISTRY).get("kvs", [])}


def test_stopped_api_servers_move_back_by_a_mirror_with_a_raised_revision(stores: Stores) -> None:
    store = stores.tested()
    server = ApiServer(store.site)
    server.start(store)
    fill(server)
    # A mirror has one revision for each key. Further writes take the source's revision well above that.
    client = store.client()
    for _ in range(500):
        client.call("Put", key=b"counter")
    before = objects(server)
    server.process.stop()
    old_revision = client.revision()

    interim = stores.etcd()
    mirror = store.site.start("mirror", [*store.etcdctl(), "make-mirror", "--prefix=/registry/", interim.urls()[0]])
    expected = values(store)
    mirror.await_that("the mirror has all keys", lambda: values(interim) == expected)
    mirror.stop()
    assert interim.client().revision() < old_revision
    etcd = stores.unstarted_etcd()
    etcd.start_from(save_snapshot(interim), f"--bump-revision={old_revision}", "--mark-compacted")
    for node in [*store.nodes, *interim.nodes]:
        node.process.kill()

    server.start(etcd)
    after = objects(server)
    for item in before + after:
        del item["metadata"]["resourceVersion"]
    assert after == before
    # A client with a version of the old store must be told to list again.
    assert next(server.watch(path_of(UNCACHED), old_revision))["object"]["code"] == HTTPStatus.GONE
    check_writes_and_watches(server, old_revision)
