"""One member of three can't reach its peers, while etcd's client for Go still reaches that member."""

import time

import pytest

import figures
from cut_off import CUT_S, ControlPlane, Role
from partition import PeerNetwork
from processes import Process, eventually, program
from rpc import prefix
from stores import Etcd, Node, Raftkv, Stores

FIGURES_ROUNDS = 3
WAITERS = 6
# etcd holds a call for this time, if its election timeout is 1 s.
REQUEST_TIMEOUT_S = 7


def unstarted_members(stores: Stores) -> Etcd:
    """Both programs get etcd's default timeouts. With raftkv's shorter defaults, a member notices a cut sooner."""
    store = stores.unstarted_etcd(3)
    store.options = ("--election-timeout=1000",)
    return store


@pytest.fixture
def members(stores: Stores) -> Etcd:
    """Three unstarted nodes of raftkv, which run as etcd."""
    if stores.tested_kind is not Raftkv:
        pytest.skip("etcd can't stand in")
    store = unstarted_members(stores)
    store.runs_raftkv = True
    return store


def measure(store: Etcd, rounds: int) -> figures.Rounds:
    plane = ControlPlane(store)
    outcomes = {role: [plane.measure(role) for _ in range(rounds)] for role in Role}
    plane.stop()
    return outcomes


def versions(stores: Stores) -> list[str]:
    raftkv, etcd, kubernetes = (
        stores.site.run([path, "--version"]).splitlines()[0]
        for path in [str(stores.raftkv), program("etcd"), program("kube-apiserver")]
    )
    return [raftkv, etcd.replace(" Version:", ""), kubernetes]


def test_kubernetes_loses_only_writes_of_the_first_seconds_and_no_election(
    members: Etcd, stores: Stores, request: pytest.FixtureRequest
) -> None:
    wants_figures = request.config.getoption("--figures")
    systems = {"raftkv": measure(members, FIGURES_ROUNDS if wants_figures else 1)}
    if wants_figures:
        systems["etcd"] = measure(unstarted_members(stores), FIGURES_ROUNDS)
        figures.write_page(systems, versions(stores))
    print(figures.table(systems))
    for role, outcomes in systems["raftkv"].items():
        for outcome in outcomes:
            assert outcome.failed_late() == [], role
            assert (outcome.applied_twice, outcome.lost_writes, outcome.has_lost_election) == (0, 0, False), role


def await_loss_of_leader(members: Etcd, node: Node) -> None:
    member = members.client(node)
    node.process.await_that("the member lacks a leader", lambda: "leader" not in member.call("Status"))


def check_streams_move(members: Etcd, network: PeerNetwork, node: Node, keeper: Process) -> None:
    """`etcdctl watch` requires a leader. The waiter for a lock watches without that metadata."""
    other = members.client(next(peer for peer in members.nodes if peer is not node))
    name = f"lock{node.number}"
    holder = f"{name}/holder".encode()
    other.call("Put", key=holder)
    command = [*members.etcdctl(), "lock", "--ttl=60", name, "true"]
    waiters = [members.site.start("waiter", command) for _ in range(WAITERS)]
    eventually("all wait", lambda: other.call("Range", **prefix(f"{name}/".encode()))["count"] == WAITERS + 1)
    with network.cut_off(node):
        await_loss_of_leader(members, node)
        renewals = keeper.output().count("keepalived")
        eventually("the lock is free", lambda: "header" in other.attempt("DeleteRange", key=holder))
        assert [waiter.wait() for waiter in waiters] == [0] * WAITERS
        keeper.await_that("the lease is renewed", lambda: keeper.output().count("keepalived") > renewals)
    members.await_service(node)


def test_watches_and_keep_alives_move_to_another_member(members: Etcd) -> None:
    """The clients choose their first member at random, so the test cuts off each member in turn."""
    network = PeerNetwork(members)
    members.start()
    members.client().call("LeaseGrant", ID=1, TTL=20)
    keeper = members.site.start("keeper", [*members.etcdctl(), "lease", "keep-alive", "1"])
    for node in members.nodes:
        check_streams_move(members, network, node, keeper)


def test_a_client_with_only_the_cut_off_member_waits_as_long_as_any_other(members: Etcd) -> None:
    network = PeerNetwork(members)
    members.start()
    node = members.followers()[0]
    member = members.client(node)
    member.call("Put", key=b"k", value=b"old")
    etcdctl = [*members.etcdctl(node), "--command-timeout=100s"]
    with network.cut_off(node):
        await_loss_of_leader(members, node)
        # This client is not Go's, so it gets the usual error. The member counts as cut off by then.
        assert member.attempt("Put", key=b"k") == {"code": "UNAVAILABLE", "sentence": "etcdserver: no leader"}
        begun = time.monotonic()
        read = members.site.start("read", [*etcdctl, "get", "k"])
        write = members.site.attempt([*etcdctl, "put", "k", "new"])
        assert time.monotonic() - begun >= REQUEST_TIMEOUT_S
        assert write.stderr.splitlines()[-1] == "Error: etcdserver: no leader"
        assert members.site.run([*etcdctl, "get", "k", "--consistency=s"]) == "k\nold\n"
        # A read that is only ever redirected would give up together with the write.
        time.sleep(max(0, begun + CUT_S - time.monotonic()))
    assert read.wait() == 0 and read.output().endswith("k\nold\n")
