"""Sends each request to etcd and to raftkv, and collects the differences between their answers."""

from typing import Any

from rpc import Client, Message

IDS = {"cluster_id", "member_id", "raft_term"}
DIFFERENCES_MAX = 12


def without_ids(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: without_ids(item) for name, item in value.items() if name not in IDS}
    if isinstance(value, list):
        return [without_ids(item) for item in value]
    return value


def comparable(method: str, answer: Message) -> Any:
    """Removes the passing time, and the random order of Go's maps."""
    if method == "LeaseTimeToLive" and "grantedTTL" in answer:
        is_recent = 0 <= answer["grantedTTL"] - answer.get("TTL", 0) < 600
        answer = answer | {"TTL": "recent" if is_recent else answer.get("TTL"), "keys": sorted(answer.get("keys", []))}
    if "leases" in answer:
        answer = answer | {"leases": sorted(lease["ID"] for lease in answer["leases"])}
    return without_ids(answer)


def ask(client: Client, method: str, request: Message) -> Any:
    if method == "LeaseKeepAlive":
        return [without_ids(answer) for answer in client.ask_stream(method, **request)]
    return comparable(method, client.attempt(method, **request))


class Comparison:
    """A difference does not end the test at once, so that one run shows several of them."""

    def __init__(self, etcd: Client, raftkv: Client) -> None:
        self.etcd = etcd
        self.raftkv = raftkv
        self.differences: list[str] = []

    def compare(self, subject: str, expected: Any, actual: Any) -> None:
        if expected != actual:
            self.differences.append(f"{subject:.3000}\n  etcd:   {expected!s:.3000}\n  raftkv: {actual!s:.3000}")
        if len(self.differences) >= DIFFERENCES_MAX:
            self.finish()

    def call(self, method: str, **request: Any) -> Any:
        """Returns etcd's answer."""
        expected = ask(self.etcd, method, request)
        self.compare(f"{method} {request}", expected, ask(self.raftkv, method, request))
        return expected

    def finish(self) -> None:
        if self.differences:
            raise AssertionError("\n".join(["the answers differ", *self.differences]))
