"""Each command of etcdctl gives the same output on raftkv as on etcd, or names raftkv's own way."""

import json
import re
import shlex
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from processes import Process, eventually
from rpc import prefix
from stores import Node, Raftkv, Store, Stores, Transport

LEASE = 0xABC

KEY_COMMANDS = """
    get absent -w json
    put a 1
    put a 2 --prev-kv
    put a/1 'two words' -w json
    put a/2 '' -w fields
    put b ünïcode
    put b --ignore-value
    put absent --ignore-value
    put '' empty
    get a
    get a b
    get a --prefix
    get '' --prefix --keys-only
    get a/2 --from-key --print-value-only
    get a --prefix --limit 2 -w json
    get a --prefix --count-only -w fields
    get a --prefix --order DESCEND
    get a --prefix --sort-by MODIFY --order DESCEND --limit 1
    get a --prefix --sort-by VALUE
    get a --consistency s --hex
    get a --rev 2
    get a --rev 1000
    del absent
    del a/ --prefix --prev-kv
    del b --from-key -w json
    compaction 3
    compaction 4 --physical
    compaction 3
    compaction 1000
    get a --rev 2
    watch a --rev 2
"""

LEASE_COMMANDS = f"""
    lease list
    put k v --lease {LEASE:x}
    put k w --ignore-lease
    put k v --lease 123
    get k -w json
    lease timetolive {LEASE:x} --keys
    lease keep-alive {LEASE:x} --once
    lease revoke {LEASE:x}
    lease revoke {LEASE:x}
    lease timetolive {LEASE:x}
    lease keep-alive {LEASE:x} --once
    lease keep-alive {LEASE:x}
    get k
    lease grant 60
    lease grant 9000000001
"""

MAINTENANCE_COMMANDS = """
    put k v
    alarm list
    alarm disarm
    auth status
    defrag
    endpoint health
    member remove 12345
    member update 12345 --peer-urls http://127.0.0.1:1
    member add node4 --peer-urls 127.0.0.1
    member promote 12345
    get k --user root:test
    version
"""

VARIABLE_PARTS = [
    (r'(?m)^\{"level":.*\n', ""),
    (r'"(cluster_id|member_id|raft_term)":\d+', r'"\1":ID'),
    (r'"(ClusterID|MemberID|RaftTerm)" : \d+', r'"\1" : ID'),
    (r"lease [0-9a-f]{16} granted", "lease ID granted"),
    (r"127\.0\.0\.1:\d+", "ADDRESS"),
    (r"remaining\(3[56]\d\ds\)", "remaining(TIME)"),
    (r"took = \S+", "took = TIME"),
]


def comparable(text: str) -> str:
    for pattern, replacement in VARIABLE_PARTS:
        text = re.sub(pattern, replacement, text)
    return text


def command(store: Store, line: str, *nodes: Node) -> list[str | Path]:
    return [*store.etcdctl(*nodes), "--command-timeout=60s", *shlex.split(line)]


def run(store: Store, line: str, *nodes: Node) -> str:
    return store.site.run(command(store, line, *nodes))


def run_json(store: Store, line: str, *nodes: Node) -> Any:
    return json.loads(run(store, f"{line} -w json", *nodes))


def start(store: Store, line: str) -> Process:
    return store.site.start("etcdctl", command(store, line))


def transcript(store: Store, lines: str, stdin: str = "") -> str:
    text = ""
    for line in lines.strip().splitlines():
        result = store.site.attempt(command(store, line, store.nodes[0]), stdin)
        text += f"$ {line.strip()}\n{result.stdout}{result.stderr}status {result.returncode}\n"
    return text


def assert_same_output(stores: Stores, use: Callable[[Store], str], transport: Transport = Transport.CLEAR) -> None:
    expected = comparable(use(stores.etcd()))
    assert comparable(use(stores.tested(transport=transport))) == expected


@pytest.mark.parametrize("transport", Transport)
def test_commands_for_keys_print_the_same(stores: Stores, transport: Transport) -> None:
    assert_same_output(stores, lambda store: transcript(store, KEY_COMMANDS), transport)


def test_commands_for_leases_print_the_same(stores: Stores) -> None:
    def use(store: Store) -> str:
        store.client().call("LeaseGrant", ID=LEASE, TTL=3600)
        return transcript(store, LEASE_COMMANDS)

    assert_same_output(stores, use)


def test_commands_for_maintenance_print_the_same(stores: Stores) -> None:
    assert_same_output(stores, lambda store: transcript(store, MAINTENANCE_COMMANDS))


def test_txn_prints_the_same(stores: Stores) -> None:
    txn = 'mod("k") = "0"\nversion("other") < "5"\n\nput k v\nget k\n\nget k\ndel k\n\n'
    assert_same_output(stores, lambda store: transcript(store, "txn\ntxn\ntxn -w json\ntxn -w fields", txn))


def test_watch_prints_the_same(stores: Stores) -> None:
    def use(store: Store) -> str:
        run(store, "put k/1 past")
        watch = start(store, "watch k/ --prefix --rev 2 --prev-kv")
        watch.await_output("past")
        transcript(store, "put k/1 new\nput other v\nput k/2 v\ndel k/ --prefix\nput k/3 last")
        watch.await_output("last")
        return watch.output()

    assert_same_output(stores, use)


@pytest.mark.parametrize("line", ["lock name", "elect name proposal"])
def test_a_second_candidate_waits_until_the_first_one_ends(stores: Stores, line: str) -> None:
    def use(store: Store) -> str:
        client = store.client()
        first = start(store, line)
        first.await_output("name/")
        second = start(store, line)
        eventually("two candidates exist", lambda: client.call("Range", **prefix(b"name/"))["count"] == 2)
        assert second.output() == ""
        statuses = [first.stop(signal.SIGINT)]
        second.await_output("name/")
        statuses.append(second.stop(signal.SIGINT))
        return re.sub("name/[0-9a-f]+", "name/LEASE", f"{first.output()}{second.output()}{statuses}")

    assert_same_output(stores, use)


def test_lock_runs_a_command_and_elect_shows_the_leader(stores: Stores) -> None:
    store = stores.tested()
    assert run(store, "lock name echo held") == "held\n"
    observer = start(store, "elect --listen name")
    start(store, "elect name proposal")
    observer.await_output("proposal")


def test_member_list_has_all_client_addresses_even_of_a_member_that_is_down(stores: Stores) -> None:
    store = stores.tested()
    survivor, dead = store.followers()
    dead.process.kill()
    survivor.process.stop()
    store.restart(survivor)
    rows = [line.split(", ") for line in run(store, "member list", survivor).splitlines()]
    assert sorted((row[1], row[4], row[5]) for row in rows) == sorted(("started", url, "false") for url in store.urls())
    assert all(row[2] and row[3] for row in rows), "each member has a name and a peer address"


def test_endpoint_commands_find_all_members_in_agreement(stores: Stores) -> None:
    store = stores.tested()
    revision = run_json(store, "put k v")["header"]["revision"]
    assert [entry["health"] for entry in run_json(store, "endpoint health --cluster", store.nodes[0])] == [True] * 3
    statuses = [entry["Status"] for entry in run_json(store, "endpoint status --cluster", store.nodes[0])]
    assert {status["leader"] for status in statuses} == {store.member_id(store.leader())}
    for status in statuses:
        assert status["header"]["revision"] == revision
        assert re.fullmatch(r"3\.\d+\.\d+", status["version"])
        assert all(status[name] > 0 for name in ["dbSize", "dbSizeInUse", "raftIndex", "raftTerm", "raftAppliedIndex"])
        assert "errors" not in status

    def hashes(options: str) -> set[int]:
        return {entry["HashKV"]["hash"] for entry in run_json(store, f"endpoint hashkv {options}")}

    before = hashes("")
    assert len(before) == 1
    run(store, "put k w")
    run(store, "endpoint health")
    assert hashes(f"--rev {revision}") == before
    assert hashes("").isdisjoint(before)


def test_move_leader_hands_over(stores: Stores) -> None:
    store = stores.tested()
    target = store.followers()[0]
    old, new = store.member_id(store.leader()), store.member_id(target)
    assert run(store, f"move-leader {new:x}") == f"Leadership transferred from {old:x} to {new:x}\n"
    assert store.leader() is target


def test_member_promote_and_remove_change_the_members(raftkv: Raftkv) -> None:
    leader, node = raftkv.leader(), raftkv.followers()[-1]
    member = raftkv.member_id(node)

    def learners() -> dict[int, bool]:
        return {entry["ID"]: "isLearner" in entry for entry in run_json(raftkv, "member list", leader)["members"]}

    assert "can only promote a learner member" in transcript(raftkv, f"member promote {member:x}")
    raftkv.ask("member", "demote", str(node.number))
    assert learners()[member]
    assert re.fullmatch(
        f"Member +{member:x} promoted in cluster .*\n", run(raftkv, f"member promote {member:x}", leader)
    )
    assert not learners()[member]
    assert re.fullmatch(
        f"Member +{member:x} removed from cluster .*\n", run(raftkv, f"member remove {member:x}", leader)
    )
    assert member not in learners()


def test_snapshot_save_gives_a_file_that_etcd_checks_and_raftkv_restores(raftkv: Raftkv, stores: Stores) -> None:
    client = raftkv.client()
    client.call("LeaseGrant", ID=LEASE, TTL=3600)
    client.call("Put", key=b"k/leased", lease=LEASE)
    client.call("Put", key=b"k/large", value=b"v" * 1_500_000)
    snapshot = raftkv.site.new_path("snapshot")
    assert run(raftkv, f"snapshot save {snapshot}", raftkv.nodes[1]) == f"Snapshot saved at {snapshot}\n"
    revision = client.call("Range", key=b"k/leased")["header"]["revision"]
    assert f'"revision":{revision},' in run(raftkv, f"snapshot status {snapshot} -w json")
    raftkv.site.run([raftkv.raftkv, "verify", snapshot])
    restored = stores.unstarted(size=1)
    restored.start_from(snapshot)
    assert restored.client().call("Range", **prefix(b"k/"))["kvs"] == client.call("Range", **prefix(b"k/"))["kvs"]


@pytest.mark.parametrize("direction", ["from etcd", "to etcd"])
def test_make_mirror_copies_old_keys_and_follows_changes(stores: Stores, direction: str) -> None:
    source: Store = stores.etcd()
    target = stores.tested()
    if direction == "to etcd":
        source, target = target, source
    transcript(source, "put k/1 old\nput k/2 old")
    mirror = start(source, f"make-mirror --prefix k/ {target.urls()[0]}")
    mirror.await_that("the old keys arrive", lambda: run(target, "get k/ --prefix") == "k/1\nold\nk/2\nold\n")
    transcript(source, "del k/1\nput k/2 new")
    mirror.await_that("the changes arrive", lambda: run(target, "get k/ --prefix") == "k/2\nnew\n")


def test_check_perf_runs_without_errors_and_removes_its_keys(stores: Stores) -> None:
    """The command takes a minute. Its verdict on the latency depends on the machine, so the test ignores that verdict."""
    store = stores.tested()
    output = transcript(store, "check perf --load s --auto-compact --auto-defrag")
    assert "PASS: Throughput" in output, output[-1000:]
    assert "error" not in output.lower(), output[-1000:]
    assert run(store, "get '' --prefix") == ""


def test_check_datascale_reads_the_memory_of_a_node(stores: Stores) -> None:
    store = stores.tested()
    assert "PASS: Approximate system memory used" in run(store, "check datascale --load s", store.nodes[0])
    assert run(store, "get '' --prefix") == ""
