"""CoreDNS, Traefik, Vault and the Python library etcd3 work with their usual settings for etcd."""

import json
import socket
import struct
import sys
from http import HTTPStatus
from pathlib import Path
from typing import Any

from processes import eventually, program
from rpc import prefix
from stores import Store, Stores
from web import connect, exchange

NO_SUCH_NAME = 3


def look_up(port: int, name: str) -> str | int:
    """Returns the IPv4 address in the last record of the answer, or else DNS's code."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack(">6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as connection:
        connection.settimeout(10)
        connection.connect(("127.0.0.1", port))
        connection.send(query)
        answer = connection.recv(512)
    _, flags, _, records = struct.unpack(">4H", answer[:8])
    return socket.inet_ntoa(answer[-4:]) if records else flags & 0xF


def test_coredns_serves_the_current_records(stores: Stores) -> None:
    store = stores.tested()
    port = store.site.new_port()
    corefile = (
        f"raftkv.test:{port} {{\n bind 127.0.0.1\n errors\n etcd {{\n endpoint {' '.join(store.urls())}\n }}\n}}\n"
    )
    coredns = store.site.start("coredns", [program("coredns"), "-conf", store.site.new_file("Corefile", corefile)])
    coredns.await_that("CoreDNS answers", lambda: look_up(port, "web.raftkv.test") == NO_SUCH_NAME)

    leader = store.leader()
    client = store.client(store.followers()[0])
    lease = client.call("LeaseGrant", TTL=3600)["ID"]
    client.call("Put", key=b"/skydns/test/raftkv/web/1", value=b'{"host": "127.0.0.7"}')
    assert look_up(port, "web.raftkv.test") == "127.0.0.7"
    client.call("Put", key=b"/skydns/test/raftkv/web/1", value=b'{"host": "127.0.0.8"}', lease=lease)
    assert look_up(port, "web.raftkv.test") == "127.0.0.8"
    leader.process.kill()
    coredns.await_that("CoreDNS answers again", lambda: look_up(port, "web.raftkv.test") == "127.0.0.8")
    client.call("LeaseRevoke", ID=lease)
    assert look_up(port, "web.raftkv.test") == NO_SUCH_NAME


def test_traefik_follows_its_routes(stores: Stores) -> None:
    store = stores.tested()
    leader = store.leader()
    client = store.client(store.followers()[0])
    address = store.site.new_address()

    def add_route(name: str) -> None:
        settings = {"rule": f"Path(`/{name}`)", "service": "ping@internal"}
        puts = [
            {"key": f"traefik/http/routers/{name}/{key}".encode(), "value": settings[key].encode()} for key in settings
        ]
        client.call("Txn", success=[{"request_put": put} for put in puts])

    def await_status(path: str, status: HTTPStatus) -> None:
        traefik.await_that(f"{path} has {status}", lambda: exchange(connect(address), "GET", path, {})[0] == status)

    add_route("first")
    options = [
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        f"--entrypoints.web.address={address}",
        "--ping.entrypoint=web",
        "--ping.manualrouting=true",
        f"--providers.etcd.endpoints={','.join(node.address for node in store.nodes)}",
    ]
    traefik = store.site.start("traefik", [program("traefik"), *options])
    await_status("/first", HTTPStatus.OK)
    await_status("/second", HTTPStatus.NOT_FOUND)
    add_route("second")
    await_status("/second", HTTPStatus.OK)
    leader.process.kill()
    eventually(
        "a write succeeds", lambda: "header" in client.attempt("DeleteRange", **prefix(b"traefik/http/routers/f"))
    )
    await_status("/first", HTTPStatus.NOT_FOUND)
    await_status("/second", HTTPStatus.OK)


class Vault:
    def __init__(self, store: Store) -> None:
        site = store.site
        self.address = site.new_address()
        cluster_address = site.new_address()
        configuration = {
            "storage": {"etcd": {"address": ",".join(store.urls()), "ha_enabled": "true", "lock_timeout": "5s"}},
            "listener": {"tcp": {"address": self.address, "cluster_address": cluster_address, "tls_disable": True}},
            "api_addr": f"http://{self.address}",
            "cluster_addr": f"https://{cluster_address}",
            "disable_mlock": True,
            "disable_cache": True,
        }
        command = [program("vault"), "server", f"-config={site.new_file('vault.json', json.dumps(configuration))}"]
        # Without an address, a library in Vault starts a D-Bus daemon that outlives the test.
        self.process = site.start("vault", command, DBUS_SESSION_BUS_ADDRESS="disabled:")
        self.process.await_that("Vault answers", lambda: self.ask("GET", "sys/seal-status"))

    def ask(self, method: str, path: str, body: Any = None, token: str = "") -> Any:
        status, answer = exchange(connect(self.address), method, f"/v1/{path}", {"X-Vault-Token": token}, body)
        assert status < HTTPStatus.MULTIPLE_CHOICES, f"{method} {path}: {status} {answer}"
        return answer

    def await_health(self, status: HTTPStatus) -> None:
        """An active Vault has status 200, and a standby has 429."""
        self.process.await_that(
            f"the health is {status}", lambda: exchange(connect(self.address), "GET", "/v1/sys/health", {})[0] == status
        )


def test_a_standby_vault_takes_over_with_all_secrets(stores: Stores) -> None:
    store = stores.tested()
    active = Vault(store)
    keys = active.ask("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    token = keys["root_token"]
    active.ask("PUT", "sys/unseal", {"key": keys["keys"][0]})
    active.await_health(HTTPStatus.OK)
    standby = Vault(store)
    standby.ask("PUT", "sys/unseal", {"key": keys["keys"][0]})
    standby.await_health(HTTPStatus.TOO_MANY_REQUESTS)

    active.ask("POST", "sys/mounts/secret", {"type": "kv"}, token)
    for name in ["a", "b", "folder/c"]:
        active.ask("PUT", f"secret/{name}", {"name": name}, token)
    active.ask("DELETE", "secret/b", None, token)
    # Only the end of its lease frees the lock of a killed Vault.
    active.process.kill()
    standby.await_health(HTTPStatus.OK)
    assert standby.ask("LIST", "secret/", None, token)["data"]["keys"] == ["a", "folder/"]
    assert standby.ask("GET", "secret/folder/c", None, token)["data"] == {"name": "folder/c"}


def test_the_python_library_etcd3_works(stores: Stores) -> None:
    store = stores.tested()
    command = [sys.executable, str(Path(__file__).with_name("with_etcd3.py")), store.followers()[0].address]
    store.site.run(command, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python")
