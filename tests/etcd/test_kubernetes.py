"""A real kube-apiserver uses three nodes, while the leader is killed and all nodes restart in turn."""

import base64
import json
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

import pytest

from apiserver import CACHED, KINDS, UNCACHED, ApiServer, Watcher, path_of, version_of
from processes import eventually
from stores import Store, Stores, Transport

ROUNDS_MAX = 2000
ROUND_PAUSE_S = 0.1


class Churn:
    """Creates, changes and deletes objects, and knows the events that each watch must get."""

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        server.create("/api/v1/namespaces", "churn")
        self.watchers = [Watcher(server, path_of(resource, "churn")) for resource in KINDS]
        self.expected: list[tuple[str, str, str]] = []
        self.is_stopping = threading.Event()

    def run(self) -> None:
        for name in map(str, range(ROUNDS_MAX)):
            for resource in KINDS:
                self.server.apply(resource, name, "new", "churn")
                self.server.apply(resource, name, "changed", "churn")
                self.server.delete(f"{path_of(resource, 'churn')}/{name}")
            self.expected += [("ADDED", name, "new"), ("MODIFIED", name, "changed"), ("DELETED", name, "changed")]
            if self.is_stopping.wait(ROUND_PAUSE_S):
                return

    def await_rounds(self) -> None:
        """The round in progress may have begun earlier, so this waits for two rounds."""
        goal = len(self.expected) + 6
        eventually("the writes go on", lambda: len(self.expected) >= goal)


def disturb(store: Store, churn: Churn) -> None:
    churn.await_rounds()
    leader = store.leader()
    leader.process.kill()
    churn.await_rounds()
    store.restart(leader)
    for node in store.nodes:
        churn.await_rounds()
        node.process.stop()
        churn.await_rounds()
        store.restart(node)
    churn.await_rounds()


def check_stale_update_conflicts(server: ApiServer) -> None:
    stale = server.apply(UNCACHED, "object", "first")
    current = server.apply(UNCACHED, "object", "second")
    path = f"{path_of(UNCACHED)}/object"
    assert version_of(current) > version_of(stale)
    assert server.attempt("PUT", path, stale)[0] == HTTPStatus.CONFLICT
    assert server.get(path) == current
    server.delete(path)
    assert server.attempt("GET", path)[0] == HTTPStatus.NOT_FOUND


def check_pages_show_one_moment(server: ApiServer) -> None:
    server.create("/api/v1/namespaces", "paged")
    path = path_of(UNCACHED, "paged")
    objects = [server.apply(UNCACHED, f"{number:02}", "old", "paged") for number in range(35)]
    page = server.get(f"{path}?limit=10")
    server.delete(f"{path}/15")
    server.apply(UNCACHED, "25", "new", "paged")
    server.apply(UNCACHED, "99", "new", "paged")
    listed = page["items"]
    while token := page["metadata"].get("continue"):
        assert page["metadata"]["remainingItemCount"] == len(objects) - len(listed)
        page = server.get(f"{path}?limit=10&continue={token}")
        listed += page["items"]
    assert [item["metadata"] for item in listed] == [item["metadata"] for item in objects]


def check_custom_resource(server: ApiServer) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "group": "raftkv.test",
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    path = "/apis/raftkv.test/v1/widgets"
    server.create(definitions, "widgets.raftkv.test", spec=definition)
    server.await_status(path, HTTPStatus.OK)
    server.create(path, "widget", apiVersion="raftkv.test/v1", kind="Widget", spec={"size": 3})
    assert [item["spec"] for item in server.get(path)["items"]] == [{"size": 3}]
    server.delete(f"{definitions}/widgets.raftkv.test")
    server.await_status(path, HTTPStatus.NOT_FOUND)


def check_largest_secret(server: ApiServer) -> None:
    data = {"blob": base64.b64encode(random.Random(0).randbytes(1 << 20)).decode()}
    server.create(path_of(UNCACHED), "large", data=data)
    server.apply(UNCACHED, "large", "changed")
    assert server.get(f"{path_of(UNCACHED)}/large")["data"] == data


def check_event_expires(server: ApiServer) -> None:
    server.create(path_of("events"), "event", involvedObject={"namespace": "default"})
    server.get(f"{path_of('events')}/event")
    server.await_status(f"{path_of('events')}/event", HTTPStatus.NOT_FOUND)


def check_kubectl(server: ApiServer) -> None:
    manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}, "data": {"key": "value"}}
    server.kubectl("apply", "--server-side", "-f", "-", stdin=json.dumps(manifest))
    assert server.kubectl("get", CACHED, "applied", "-o", "jsonpath={.data.key}") == "value"
    assert len(server.kubectl("get", UNCACHED, "-n", "paged", "--chunk-size=4", "-o", "name").split()) == 35


def check_cache_gets_progress(server: ApiServer) -> None:
    """A consistent list of a quiet resource needs a progress notice. Without it, the server asks the store instead."""
    server.apply(CACHED, "other", "new")
    server.get("/api/v1/pods")
    counts = re.findall(r'apiserver_watch_cache_consistent_read_total\{(.*"pods".*)\}', server.get("/metrics"))
    assert any('fallback="false"' in labels and 'success="true"' in labels for labels in counts), counts


@pytest.mark.parametrize("transport", Transport)
def test_kubernetes_works_and_misses_no_event_while_nodes_fail(stores: Stores, transport: Transport) -> None:
    store = stores.tested(transport=transport)
    server = ApiServer(store.site)
    server.start(store, "--event-ttl=15s", "--etcd-compaction-interval=20s")
    first_version = version_of(server.get(path_of(UNCACHED)))
    check_cache_gets_progress(server)
    churn = Churn(server)
    with ThreadPoolExecutor() as threads:
        writes = threads.submit(churn.run)
        faults = threads.submit(disturb, store, churn)
        try:
            check_stale_update_conflicts(server)
            check_pages_show_one_moment(server)
            check_custom_resource(server)
            check_largest_secret(server)
            check_event_expires(server)
            compacted = f"{path_of(UNCACHED)}?resourceVersion={first_version}&resourceVersionMatch=Exact"
            server.await_status(compacted, HTTPStatus.GONE)
            faults.result()
        finally:
            churn.is_stopping.set()
            writes.result()
    for watcher in churn.watchers:
        watcher.assert_events(churn.expected)
    check_kubectl(server)
