"""raftkv in etcd's place, with the manifests and certificates of kubeadm."""

import re
import shutil
import signal

from apiserver import UNCACHED, ApiServer, path_of
from kubeadm import KubeadmCluster, in_own_namespaces, name_of
from processes import eventually
from stores import Stores
from test_moving import REGISTRY, check_writes_and_watches, fill, objects, save_snapshot


def check_members(cluster: KubeadmCluster) -> None:
    members = cluster.client().call("MemberList")["members"]
    listed = sorted((member["name"], member["peerURLs"], member["clientURLs"]) for member in members)
    assert listed == [(name_of(node), [f"https://{node.peer_address}"], [cluster.url(node)]) for node in cluster.nodes]
    assert not any(member.get("isLearner") for member in members)


def check_probes(cluster: KubeadmCluster) -> None:
    for node in cluster.nodes:
        paths = re.findall(r"httpGet:\n.*\n +path: (.*)", cluster.manifest(node))
        assert len(paths) == 3
        for path in paths:
            cluster.site.run(cluster.on_machine(node, "curl", "-qfsS", f"http://127.0.0.1:2381{path}"))


@in_own_namespaces
def test_the_manifests_form_three_members_for_an_api_server(stores: Stores) -> None:
    cluster = KubeadmCluster(stores, "v1.34.0")
    cluster.runs_raftkv = True
    cluster.grow()
    server = ApiServer(cluster.site)
    server.start(cluster)
    fill(server)
    before = objects(server)

    # An upgrade writes each manifest again, and restarts its member.
    for node in cluster.nodes:
        cluster.write_manifest(node)
        node.process.stop()
        cluster.restart(node)
    check_members(cluster)
    check_probes(cluster)
    assert objects(server) == before
    check_writes_and_watches(server, cluster.client().revision())


@in_own_namespaces
def test_an_api_server_moves_by_a_swap_of_the_program_and_back_by_a_snapshot(stores: Stores) -> None:
    # The manifests of this version have the flags of etcd 3.5.
    cluster = KubeadmCluster(stores, "v1.33.0")
    cluster.grow()
    server = ApiServer(cluster.site)
    server.start(cluster)
    fill(server)
    server.create(path_of("events"), "event", involvedObject={"namespace": "default"})
    before = objects(server)

    # The API server runs on while the members stop one after the other.
    revision = cluster.client().revision()
    cluster.stop()
    for node in cluster.nodes:
        cluster.write_manifest(node)
    cluster.runs_raftkv = True
    cluster.start()
    server.await_readiness()
    assert objects(server) == before
    check_members(cluster)
    check_writes_and_watches(server, revision)

    # The pause keeps the server's own writes from falling between the snapshot and the stop.
    before = objects(server)
    server.process.child.send_signal(signal.SIGSTOP)
    records = cluster.client().call("Range", **REGISTRY)
    snapshot = save_snapshot(cluster)
    cluster.stop()
    cluster.runs_raftkv = False
    for node in cluster.nodes:
        cluster.spawn(node)
        assert node.process.wait() != 0, "etcd must not start on a directory that raftkv has taken over"
        shutil.rmtree(node.data)
    cluster.start_from(snapshot)
    assert cluster.client().call("Range", **REGISTRY)["kvs"] == records["kvs"]
    assert any(record.get("lease") for record in records["kvs"])
    server.process.child.send_signal(signal.SIGCONT)
    server.await_readiness()
    assert objects(server) == before
    moved_back = server.apply(UNCACHED, "object-3", "back")
    assert int(moved_back["metadata"]["resourceVersion"]) > records["header"]["revision"]


def replace_oldest_machine(cluster: KubeadmCluster) -> None:
    """Takes the steps of a rollout by Cluster API's KubeadmControlPlane, which finds each member by its name."""
    newest = cluster.add_machine()
    client = cluster.client()
    # As in etcd, the list lacks a member's name until that member has announced it.
    eventually("all members have a name", lambda: all("name" in each for each in client.call("MemberList")["members"]))
    check_members(cluster)
    assert cluster.site.run([*cluster.etcdctl(newest), "alarm", "list"]) == ""
    ids = {member["name"]: member["ID"] for member in client.call("MemberList")["members"]}
    oldest = cluster.nodes[0]
    if cluster.leader() is oldest:
        cluster.site.run([*cluster.etcdctl(oldest), "move-leader", f"{ids[name_of(newest)]:x}"])
    cluster.nodes.remove(oldest)
    cluster.change_members("remove", f"{ids[name_of(oldest)]:x}")
    assert oldest.process.wait() == 0
    check_members(cluster)


@in_own_namespaces
def test_after_a_takeover_the_steps_of_cluster_api_replace_every_machine(stores: Stores) -> None:
    cluster = KubeadmCluster(stores, "v1.33.0")
    cluster.grow()
    server = ApiServer(cluster.site)
    server.start(cluster)
    fill(server)
    before = objects(server)
    server.process.stop()
    cluster.stop()
    cluster.runs_raftkv = True
    cluster.start()

    for _ in range(3):
        replace_oldest_machine(cluster)
    assert [name_of(node) for node in cluster.nodes] == ["node4", "node5", "node6"]
    check_probes(cluster)
    server.start(cluster)
    assert objects(server) == before
    check_writes_and_watches(server, cluster.client().revision())
