"""Users and permissions, beside those of a real etcd."""

import random

import pytest

from apiserver import ApiServer
from comparison import Comparison
from random_requests import KEYS, RandomRequests, requests_in
from rpc import Client, Message, prefix
from stores import Raftkv, Store, Stores, Transport
from test_etcdctl import assert_same_output, comparable, run, transcript
from test_kubernetes import check_stale_update_conflicts
from test_moving import check_writes_and_watches, fill
from test_random import SEEDS

PASSWORD = "test"
ROOT = f"--user root:{PASSWORD}"
ADA = f"--user ada:{PASSWORD}"
ROLES = ["first", "second"]
STEPS = 400

COMMANDS = f"""
    auth enable
    user add root:{PASSWORD}
    user add root:other
    user add ada:{PASSWORD}
    user add robot --no-password
    user list
    role add team
    role add team
    role add ''
    role grant-permission team readwrite a/ --prefix
    role grant-permission team read b
    role grant-permission team write b
    role grant-permission team read m p
    role grant-permission team read x --from-key
    role grant-permission team read p m
    role grant-permission absent read k
    role add all
    role grant-permission all read '' --prefix
    role get team
    role get all -w json
    role get absent
    role list
    user grant-role ada team
    user grant-role ada absent
    user grant-role absent team
    user get ada
    user get ada --detail
    user get absent
    user revoke-role ada all
    role revoke-permission team m p
    role revoke-permission team m p
    role revoke-permission all '' --prefix
    auth enable
    get a/1
    get a/1 --user ada:wrong
    get a/1 --user absent:wrong
    put a/1 v {ADA}
    put b v {ADA}
    get b {ADA}
    get a/ --prefix {ADA}
    get a --prefix {ADA}
    watch c {ADA}
    endpoint health {ADA}
    user get ada {ADA}
    user get root {ADA}
    role get team {ADA}
    role get all {ADA}
    user list {ADA}
    role add more {ADA}
    user add more:{PASSWORD} {ADA}
    auth disable {ADA}
    user delete root {ROOT}
    role delete root {ROOT}
    user revoke-role root root {ROOT}
    user passwd ada --interactive=false {ROOT}
    get a/1 {ADA}
    get a/1 --user ada:changed
    role delete team {ROOT}
    user get ada {ROOT}
    get a/1 --user ada:changed
    user delete ada {ROOT}
    user delete ada {ROOT}
    auth disable {ROOT}
    get a/1
"""


def test_commands_for_users_print_the_same(stores: Stores) -> None:
    assert_same_output(stores, lambda store: transcript(store, COMMANDS, "changed\n"))


def turn_on(client: Client) -> None:
    """Leaves the client logged in as root. The user ada has all of ROLES."""
    for name in ["root", "ada"]:
        client.call("UserAdd", name=name, password=PASSWORD)
    for user, role in [("root", "root"), *(("ada", role) for role in ROLES)]:
        client.call("RoleAdd", name=role)
        client.call("UserGrantRole", user=user, role=role)
    client.call("AuthEnable")
    client.log_in("root", PASSWORD)


class RandomRights:
    """Makes only those rules and requests for which the manual lists no difference from etcd."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.requests = RandomRequests(seed)
        self.rules: list[Message] = []

    def keys(self) -> Message:
        start, end = sorted(self.random.sample(KEYS, 2))
        choices: list[Message] = [{"key": start}, {"key": end, "range_end": b"\0"}, prefix(b"a"), prefix(b"a/")]
        return self.random.choice([*choices, {"key": start, "range_end": end + b"~"}])

    def change(self) -> tuple[str, Message]:
        if len(self.rules) > self.random.randrange(3, 9):
            return "RoleRevokePermission", self.rules.pop(self.random.randrange(len(self.rules)))
        role, keys = self.random.choice(ROLES), self.keys()
        # For a range with several rules, etcd's choice of the rule to replace depends on their order.
        if any(rule["role"] == role and rule["key"] == keys["key"] for rule in self.rules):
            return "RoleList", {}
        self.rules.append({"role": role} | keys)
        return "RoleGrantPermission", {"name": role, "perm": keys | {"permType": self.random.choice([0, 1, 2, 2])}}

    def operation(self) -> tuple[str, str, Message]:
        previous = self.requests.some(0.3, prev_kv=True)
        choices: list[tuple[str, str, Message]] = [
            ("Range", "request_range", self.keys() | self.requests.some(0.2, count_only=True, serializable=True)),
            ("Put", "request_put", {"key": self.random.choice(KEYS), "value": b"v"} | previous),
            ("DeleteRange", "request_delete_range", self.keys() | previous),
        ]
        return self.random.choice(choices)

    def call(self) -> tuple[str, Message]:
        method, field, request = self.operation()
        if self.requests.chance(0.7):
            return method, request
        _, other_field, other = self.operation()
        compare = [self.keys()] * self.random.randrange(2)
        txn: Message = {"compare": compare, "success": [{field: request}], "failure": [{other_field: other}]}
        for put in requests_in(txn, "request_put"):
            put.pop("prev_kv", None)
        return "Txn", txn


@pytest.mark.parametrize("seed", SEEDS)
def test_random_rights_allow_the_same_requests(stores: Stores, seed: int) -> None:
    etcd, tested = stores.etcd(), stores.tested()
    follower = tested.followers()[0]
    root = Comparison(etcd.client(), tested.client(follower))
    turn_on(root.etcd)
    turn_on(root.raftkv)
    ada = Comparison(etcd.client().log_in("ada", PASSWORD), tested.client(follower).log_in("ada", PASSWORD))
    rights = RandomRights(seed)
    allowed = 0
    for step in range(STEPS):
        if step % 5 == 0:
            method, request = rights.change()
            root.call(method, **request)
            # The follower has applied the change when it answers this read.
            root.call("RoleGet", role=rights.random.choice(ROLES))
        method, request = rights.call()
        allowed += "header" in ada.call(method, **request)
    root.finish()
    ada.finish()
    assert STEPS / 10 < allowed < STEPS * 9 / 10


def test_a_snapshot_of_etcd_keeps_its_users(stores: Stores) -> None:
    etcd = stores.etcd()
    client = etcd.client()
    turn_on(client)
    client.call("RoleGrantPermission", name=ROLES[0], perm=prefix(b"a/") | {"permType": 2})
    client.call("LeaseGrant", ID=7, TTL=3600)
    client.call("Put", key=b"a/1", value=b"kept", lease=7)
    snapshot = etcd.site.new_path("snapshot.db")
    run(etcd, f"snapshot save {snapshot} {ROOT}")
    restored = stores.unstarted(1)
    restored.start_from(snapshot)
    commands = f"""
        get a/1
        get a/1 --user ada:wrong
        get a/1 {ADA}
        put a/2 v --lease 7 {ADA}
        put b v {ADA}
        user get ada --detail {ROOT}
        role list {ROOT}
    """
    assert comparable(transcript(restored, commands)) == comparable(transcript(etcd, commands))


def check_api_server(store: Store, root: Client, home: bytes) -> None:
    """The server's certificate has the name client."""
    root.call("Put", key=b"other", value=b"secret")
    server = ApiServer(store.site)
    server.start(store, "--etcd-compaction-interval=1s")
    fill(server)
    check_stale_update_conflicts(server)
    check_writes_and_watches(server, 0)
    server.process.await_that("it compacts", lambda: "code" in root.attempt("Range", key=b"other", revision=2))
    assert "permission denied" not in server.process.output()
    assert root.call("Range", count_only=True, **prefix(home + b"/registry/"))["count"] > 0
    assert "kvs" not in store.client().attempt("Range", key=b"other")


def test_an_api_server_runs_as_the_limited_user_of_its_certificate(stores: Stores) -> None:
    store = stores.tested(transport=Transport.TLS)
    root = store.client()
    turn_on(root)
    root.call("UserAdd", name="client", options={"no_password": True})
    for keys in [prefix(b"/registry/"), {"key": b"compact_rev_key"}]:
        root.call("RoleGrantPermission", name=ROLES[0], perm=keys | {"permType": 2})
    root.call("UserGrantRole", user="client", role=ROLES[0])
    if isinstance(store, Raftkv):
        root.call("UserGrantRole", user="client", role="compact")
    check_api_server(store, root, b"")


def test_an_api_server_runs_in_a_home(stores: Stores) -> None:
    store = stores.tested(transport=Transport.TLS)
    if not isinstance(store, Raftkv):
        pytest.skip("etcd can't stand in")
    store.ask("user", "add", "client", "--no-password", "--home=one/", "--role=home", "--role=compact")
    root = store.client()
    turn_on(root)
    check_api_server(store, root, b"one/")
