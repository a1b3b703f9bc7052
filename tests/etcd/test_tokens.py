"""The end of an idle login token, at members that start with etcd's flags. Each claim holds for etcd too."""

import os
import shutil
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from processes import POLL_S, Site, program
from rpc import Client, Message
from stores import Etcd, Raftkv, Stores

PASSWORD = "test"
TTL_S = 3
INVALID_TOKEN = "etcdserver: invalid auth token"
# Both stores round the lifetime of a token up, by two seconds at most.
BEYOND_TTL_S = TTL_S + 3
# On a busy machine, a token can end between two calls. Such a step begins again with a new token.
LOGINS_MAX = 5


@pytest.fixture
def store(stores: Stores) -> Etcd:
    store = stores.unstarted_etcd(3)
    store.runs_raftkv = stores.tested_kind is Raftkv
    store.options = (f"--auth-token-ttl={TTL_S}",)
    store.start()
    client = store.client()
    client.call("UserAdd", name="root", password=PASSWORD)
    client.call("RoleAdd", name="root")
    client.call("UserGrantRole", user="root", role="root")
    client.call("AuthEnable")
    return store


def log_in(store: Etcd) -> Client:
    return store.client().log_in("root", PASSWORD)


def is_refused(answer: Message) -> bool:
    """Any other error than that of an invalid token fails the test."""
    assert answer.get("sentence") in (None, INVALID_TOKEN), answer
    return "sentence" in answer


def call_as_root(store: Etcd, method: str, **request: Any) -> Message:
    for _ in range(LOGINS_MAX):
        answer = log_in(store).attempt(method, **request)
        if not is_refused(answer):
            return answer
    pytest.fail(f"{method} has refused each new token")


def survives_use_beyond_ttl(client: Client) -> bool:
    end = time.monotonic() + BEYOND_TTL_S
    while True:
        is_last_call = time.monotonic() >= end
        if is_refused(client.attempt("Range", key=b"k")):
            return False
        if is_last_call:
            return True
        time.sleep(POLL_S)


def stay_idle() -> None:
    """No request can await the end of a token, because it would renew the token."""
    time.sleep(BEYOND_TTL_S)


def build_idle_client(site: Site) -> Path:
    folder = site.new_path("go")
    source = folder / "src/idle"
    source.mkdir(parents=True)
    shutil.copy(Path(__file__).with_name("idle_client.go"), source)
    # In GOPATH mode, Go resolves the versions in import paths only for a program with a go.mod.
    (source / "go.mod").write_text("module idle\n")
    variables = {"GO111MODULE": "off", "GOPATH": f"{folder}:{os.environ['GOPATH']}", "GOCACHE": os.environ["GOCACHE"]}
    # The first build compiles Go's standard library and gRPC, and can outlast the usual deadline.
    build = site.start("go", [program("go"), "build", "-o", folder / "idle", "idle"], **variables)
    assert build.child.wait() == 0, build.output()
    return folder / "idle"


def test_a_use_renews_a_token_only_at_its_member(store: Etcd) -> None:
    elsewhere = store.client(store.nodes[1])
    for _ in range(LOGINS_MAX):
        client = log_in(store)
        elsewhere.metadata = client.metadata
        if not is_refused(elsewhere.attempt("Range", key=b"k")) and survives_use_beyond_ttl(client):
            break
    else:
        pytest.fail("each token has ended although it was in use")
    assert elsewhere.attempt("Range", key=b"k")["sentence"] == INVALID_TOKEN
    stay_idle()
    assert client.attempt("Put", key=b"k")["sentence"] == INVALID_TOKEN


def test_the_streams_of_an_idle_token_get_the_answers_that_jetcd_needs(store: Etcd) -> None:
    """jetcd opens its streams with the old token. Only the refusal of a watch makes it log in again."""
    lease = call_as_root(store, "LeaseGrant", TTL=600)["ID"]
    client = log_in(store)
    stay_idle()
    keep_alives = client.stream("LeaseKeepAlive")
    keep_alives.send(ID=int(lease))
    assert int(keep_alives.receive()["TTL"]) == 600
    watches = client.stream("Watch")
    for _ in range(2):
        watches.send(create_request={"key": b"k"})
        refusal = watches.receive()
        assert refusal["created"] and refusal["canceled"]
        assert refusal["cancel_reason"] == f"rpc error: code = Unauthenticated desc = {INVALID_TOKEN}"
    assert client.attempt("Range", key=b"k")["sentence"] == INVALID_TOKEN


def test_the_client_of_go_keeps_its_watch_and_its_lease_beyond_its_token(site: Site, store: Etcd) -> None:
    program_path = build_idle_client(site)
    # At etcd, a change of the leader during the client's login would end the watch.
    status = call_as_root(store, "Status")
    follower = store.nodes[1 if status["leader"] == status["header"]["member_id"] else 0]
    client = site.start("idle", [program_path, PASSWORD, store.url(follower)])
    client.await_output("ready")
    stay_idle()
    call_as_root(store, "Put", key=b"watched", value=b"idle")
    client.await_output("event idle")

    follower.process.stop()
    store.restart(follower)
    call_as_root(store, "Put", key=b"watched", value=b"restarted")
    client.await_output("event restarted")

    stay_idle()
    client.child.send_signal(signal.SIGUSR1)
    client.await_output("event own")
    assert call_as_root(store, "Range", key=b"leased")["kvs"]
