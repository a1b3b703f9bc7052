"""A service that follows its configuration, registers itself, and writes a report while it holds a lock.

The first argument is the address of this instance. The others are the addresses of the nodes' HTTP ports.
"""

import json
import os
import signal
import ssl
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any

CONFIG_PREFIX = "config/"
SERVICES_PREFIX = "services/web/"
LOCK_PREFIX = "lock/report/"  # `raftkv lock report` uses the same keys.
TTL_S = 10
# A frozen node keeps its connections open, so only a timeout reveals it. An idle watch gets an event every 10 s.
CALL_TIMEOUT_S = 2
WATCH_TIMEOUT_S = 25


class RequestError(Exception):
    pass


@contextmanager
def tolerate_failure() -> Iterator[None]:
    """Reports a failed request, and pauses before the caller's next attempt. A failed write may have been applied."""
    try:
        yield
    except RequestError as error:
        sys.stderr.write(f"request failed: {error}\n")
        time.sleep(0.25)


def log(line: str) -> None:
    # `print` would write the line and its end separately, so the threads could mix their lines.
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


class Client:
    """Sends each request once, and moves to the next node after a failure."""

    def __init__(self, nodes: list[str]) -> None:
        self.nodes = nodes
        self.current = 0
        self.headers = {"X-Raftkv": "1"}
        # The paths of leases accept no password, so the secret must be a token.
        if token := os.environ.get("RAFTKV_TOKEN") or os.environ.get("RAFTKV_PASSWORD"):
            self.headers["Authorization"] = f"Bearer {token}"
        self.tls = None
        if certs := os.environ.get("RAFTKV_CERTS"):
            self.tls = ssl.create_default_context(cafile=f"{certs}/ca.pem")
            self.tls.load_cert_chain(f"{certs}/cert.pem", f"{certs}/key.pem")

    @contextmanager
    def request(self, path: str, body: object, timeout_s: float) -> Iterator[HTTPResponse]:
        index = self.current
        connection = HTTPConnection(self.nodes[index], timeout=timeout_s)
        if self.tls:
            connection = HTTPSConnection(self.nodes[index], timeout=timeout_s, context=self.tls)
        try:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, self.headers)
            with connection.getresponse() as response:
                if response.status != 200:
                    raise HTTPException(response.read().decode().strip())
                yield response
        except (OSError, HTTPException, json.JSONDecodeError) as error:
            self.current = (index + 1) % len(self.nodes)
            raise RequestError(f"{self.nodes[index]}: {error}") from error
        finally:
            connection.close()

    def call(self, path: str, body: object = None) -> Any:
        with self.request(path, body, CALL_TIMEOUT_S) as response:
            answer = json.load(response)
            # A keep-alive is a stream, so its error can follow the status 200.
            if "error" in answer:
                raise HTTPException(answer["error"])
            return answer

    def read(self, prefix: str) -> tuple[int, list[Any]]:
        """Returns a revision, and the keys with their values at that revision."""
        page = self.call(f"/v1/keys?prefix={prefix}&values")
        pairs = page["pairs"]
        while page["next"]:
            page = self.call(page["next"])
            pairs += page["pairs"]
        return page["revision"], pairs

    def watch(self, prefix: str, after: int) -> Iterator[list[Any]]:
        """Yields all changes of each later revision together, so the caller never sees half of a transaction."""
        with self.request(f"/v1/watch?prefix={prefix}&from={after + 1}", None, WATCH_TIMEOUT_S) as response:
            changes = []
            is_complete = False
            while (line := response.readline()).endswith(b"\n"):
                if line.startswith(b"data: "):
                    changes.append(json.loads(line.removeprefix(b"data: ")))
                elif line.startswith(b"id: "):  # Only the last event of a revision has an id.
                    is_complete = True
                elif line == b"\n" and is_complete:
                    if changes:
                        yield changes
                    changes = []
                    is_complete = False
            raise HTTPException("the watch has ended")


def apply_configuration(values: dict[str, Any]) -> None:
    """Your code goes here. Don't log real values, which may be secrets."""
    log(f"configuration: {json.dumps(values, sort_keys=True, separators=(',', ':'))}")


def follow_configuration(client: Client, loaded: threading.Event) -> None:
    """Reads all keys again after each broken watch, because a compaction or a new cluster may lack the next revision."""
    while True:
        with tolerate_failure():
            revision, pairs = client.read(CONFIG_PREFIX)
            # A key or a value that is not UTF-8 arrives as {"hex": ...}.
            values = {str(pair["key"]): pair["value"] for pair in pairs}
            apply_configuration(dict(values))
            loaded.set()
            # The watch starts right after the revision of the read, so it misses no change.
            for changes in client.watch(CONFIG_PREFIX, after=revision):
                for change in changes:
                    if change["event"] == "PUT":
                        values[str(change["key"])] = change["value"]
                    else:
                        del values[str(change["key"])]
                apply_configuration(dict(values))


class Lease:
    """The cluster deletes the keys of a lease after its keep-alives have stopped, for example in a crash."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.id = client.call("/v3/lease/grant", {"TTL": TTL_S})["ID"]
        self.renewed_at = float("-inf")
        self.has_ended = False
        threading.Thread(target=self.keep_alive, daemon=True).start()

    def keep_alive(self) -> None:
        while not self.has_ended:
            with tolerate_failure():
                # The TTL counts from the request, because the response may be delayed.
                sent_at = time.monotonic()
                if "TTL" in self.client.call("/v3/lease/keepalive", {"ID": self.id})["result"]:
                    self.renewed_at = sent_at
                    time.sleep(TTL_S / 5)
                else:
                    self.has_ended = True

    def is_certain(self) -> bool:
        """The last quarter of the TTL is the margin for one step of work, and for clocks that differ in speed."""
        return not self.has_ended and time.monotonic() < self.renewed_at + TTL_S * 0.75

    def put(self, key: str, value: str) -> None:
        self.client.call("/v1/txn", {"then": [{"put": key, "value": value, "lease": self.id}]})

    def revoke(self) -> None:
        for _ in self.client.nodes:
            with tolerate_failure():
                if not self.has_ended:
                    self.client.call("/v3/lease/revoke", {"ID": self.id})
                    self.has_ended = True


def work(client: Client, address: str, still_held: object, fencing: int) -> bool:
    """Your code goes here, in steps of at most 2 s. Returns False if the lock is lost.

    A process can freeze just before a write, and wake up after another has got the lock. So each write to raftkv needs
    the condition `still_held`. Any other store must get the number `fencing`, and reject lower numbers afterwards.
    """
    write = {"put": "report", "value": f"{address} {fencing}"}
    return bool(client.call("/v1/txn", {"if": [still_held], "then": [write]})["committed"])


def remove_if_orphaned(client: Client, key: str) -> None:
    """A key whose lease does not exist, for example after an import, would block the lock's queue for ever."""
    if client.call("/v3/lease/timetolive", {"ID": key.removeprefix(LOCK_PREFIX)}).get("TTL") == "-1":
        client.call("/v1/txn", {"then": [{"delete": key}]})


def work_if_first(client: Client, lease: Lease, address: str) -> None:
    """Each candidate has a key in the lock's queue. The oldest key holds the lock."""
    key = LOCK_PREFIX + lease.id
    revision, queue = client.read(LOCK_PREFIX)
    if all(pair["key"] != key for pair in queue):
        lease.put(key, address)
        log("waiting for the lock")
        return
    first = min(queue, key=lambda pair: pair["create_revision"])
    if first["key"] != key:
        remove_if_orphaned(client, first["key"])
        return
    if not lease.is_certain():
        return
    log(f"working with fencing number {revision}")
    still_held = {"key": key, "created": first["create_revision"]}
    while lease.is_certain():
        with tolerate_failure():
            if not work(client, address, still_held, fencing=revision):
                break
            time.sleep(1)
    log("stopped working")


def serve(client: Client, lease: Lease, address: str) -> None:
    """Returns when the lease has ended, for example because this process was frozen."""
    is_registered = False
    while not lease.has_ended:
        with tolerate_failure():
            if not is_registered:
                lease.put(SERVICES_PREFIX + address, address)
                is_registered = True
                log(f"registered as {SERVICES_PREFIX}{address}")
            work_if_first(client, lease, address)
            time.sleep(0.5)


def stop(*_: object) -> None:
    # A signal can arrive twice, and the second one must not interrupt the revocation of the lease.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(0)


def exit_after_bug(failure: threading.ExceptHookArgs) -> None:
    """A service whose thread has died would keep a stale configuration for ever."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit("usage: service.py OWN_ADDRESS HOST:PORT...")
    address = sys.argv[1]
    client = Client(sys.argv[2:])
    signal.signal(signal.SIGINT, stop)
    signal.signal(signal.SIGTERM, stop)
    threading.excepthook = exit_after_bug

    loaded = threading.Event()
    threading.Thread(target=follow_configuration, args=(client, loaded), daemon=True).start()
    loaded.wait()
    while True:
        with tolerate_failure():
            lease = Lease(client)
            try:
                serve(client, lease, address)
            finally:
                # Ends the registration and frees the lock at once. The work has stopped, because it ran in this thread.
                lease.revoke()


if __name__ == "__main__":
    main()
