"""Alerts on etcd's metrics fire in a real Prometheus under the real fault, and are quiet otherwise."""

import pytest

from processes import Command, eventually, program
from prometheus import Prometheus
from stores import Etcd, Node, Store, Stores, Transport

ALERTS = {
    "NoLeader": "max_over_time(etcd_server_has_leader[8s]) < 1",
    "FrequentElections": "max(increase(etcd_server_leader_changes_seen_total[5m])) > 3",
    "SlowFsync": "histogram_quantile(0.9, increase(etcd_disk_wal_fsync_duration_seconds_bucket[10s])) > 0.5",
    "FullQuota": "etcd_mvcc_db_total_size_in_bytes > 0.95 * etcd_server_quota_backend_bytes",
    "PeerDown": "increase(etcd_network_peer_sent_failures_total[10s]) > 0",
    "FailedCalls": 'increase(grpc_server_handled_total{grpc_code!~"OK|Canceled"}[10s]) > 0',
}


class SmallEtcd(Etcd):
    """Has a small quota, and real fsyncs."""

    def command(self, node: Node) -> Command:
        command = [word for word in super().command(node) if word != "--unsafe-no-fsync"]
        return [*command, f"--quota-backend-bytes={4 << 20}"]


class RaftkvAsEtcd(SmallEtcd):
    def command(self, node: Node) -> Command:
        return [self.raftkv, "etcd", *super().command(node)[1:]]


@pytest.fixture
def store(stores: Stores) -> Store:
    kind = SmallEtcd if stores.tested_kind is Etcd else RaftkvAsEtcd
    store = kind(stores.site, stores.raftkv, 3, Transport.CLEAR)
    store.start()
    return store


@pytest.fixture
def prometheus(store: Store) -> Prometheus:
    """It has watched writes and canceled watches without an alert."""
    prometheus = Prometheus(store, [{"alert": name, "expr": rule, "for": "2s"} for name, rule in ALERTS.items()])
    client = store.client()

    def has_watched_work() -> bool:
        watch = client.stream("Watch")
        watch.send(create_request={"key": b"a"})
        watch.receive()
        client.call("Put", key=b"a")
        watch.close()
        return bool(prometheus.query("min(sum_over_time(up[1h])) >= 4"))

    eventually("each node has answered some scrapes", has_watched_work)
    assert not prometheus.ever_fired()
    return prometheus


def test_a_lost_majority_raises_the_alert_for_no_leader(store: Store, prometheus: Prometheus) -> None:
    followers = store.followers()
    for node in followers:
        node.process.kill()
    eventually("the alerts fire", lambda: prometheus.firing() == {"NoLeader", "PeerDown"})
    for node in followers:
        store.spawn(node)
    eventually("the alerts end", lambda: not prometheus.firing())


def test_leaders_that_crash_raise_the_alert_for_frequent_elections(store: Store, prometheus: Prometheus) -> None:
    for _ in range(20):
        leader = store.leader()
        leader.process.kill()
        store.leader()
        store.restart(leader)
        if "FrequentElections" in prometheus.firing():
            return
    pytest.fail("the alert has not fired")


def test_a_slow_disk_raises_the_alert_for_fsync_on_its_node(store: Store, prometheus: Prometheus) -> None:
    slow = store.followers()[0]
    client = store.client(store.leader())
    delay = ["--trace=fdatasync", "--inject=fdatasync:delay_exit=600ms"]
    tracer = store.site.start("strace", [program("strace"), "-f", *delay, f"--attach={slow.process.child.pid}"])

    def firing_after_put() -> set[str]:
        client.call("Put", key=b"a")
        return prometheus.firing()

    tracer.await_that("the alert fires", lambda: firing_after_put() == {"SlowFsync"})
    assert [series["metric"]["instance"] for series in prometheus.query(ALERTS["SlowFsync"])] == [slow.address]
    tracer.stop()
    eventually("the alert ends", lambda: not firing_after_put())


def test_a_full_store_raises_the_alert_for_the_quota(store: Store, prometheus: Prometheus) -> None:
    client = store.client()
    answers = (client.attempt("Put", key=b"a", value=bytes(50_000)) for _ in range(1000))
    refusal = next(answer for answer in answers if "sentence" in answer)
    assert refusal["sentence"] == "etcdserver: mvcc: database space exceeded"
    eventually("the alerts fire", lambda: prometheus.ever_fired() == {"FullQuota", "FailedCalls"})
    client.call("Compact", revision=client.revision(), physical=True)
    for node in store.nodes:
        store.client(node).call("Defragment")
    eventually("the alerts end", lambda: not prometheus.firing())
