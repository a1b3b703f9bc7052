"""Makes seeded random requests. Few keys and values are in use, so that the requests meet each other."""

import itertools
import random
from collections.abc import Iterator
from typing import Any

from rpc import Message, prefix

# Go sorts up to 12 items stably. With more keys, etcd would return equal items in no defined order.
KEYS = [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"a/3", b"ab", b"b", b"b/\xff", b"c", b"\xff\xff"]
VALUES = [b"", b"0", b"1", b"10", b"x", b"\0\xff", b"long" * 100]
LEASES = [1, 2, 3, 2**63 - 1]
UNKNOWN_LEASE = 99
OPERATIONS_MAX = 128
NESTING_MAX = 3


def requests_in(txn: Message, kind: str) -> Iterator[Message]:
    for operation in txn["success"] + txn["failure"]:
        if kind in operation:
            yield operation[kind]
        elif "request_txn" in operation:
            yield from requests_in(operation["request_txn"], kind)


def deletes_key_of_earlier_txn(operations: list[Message]) -> bool:
    """etcd overlooks this duplicate key between two nested transactions. raftkv refuses it."""
    nested = [operation["request_txn"] for operation in operations if "request_txn" in operation]
    return any(
        delete["key"] <= put["key"] < (delete.get("range_end") or delete["key"] + b"\0")
        for earlier, later in itertools.combinations(nested, 2)
        for put in requests_in(earlier, "request_put")
        for delete in requests_in(later, "request_delete_range")
    )


class RandomRequests:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        # The caller keeps both revisions current.
        self.revision = 1
        self.compacted = 0

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def some(self, probability: float, **fields: Any) -> Message:
        return {name: value for name, value in fields.items() if self.chance(probability)}

    def key(self) -> bytes:
        return b"" if self.chance(0.01) else self.random.choice(KEYS)

    def keys(self) -> Message:
        """One key, a prefix, all keys from a key on, all keys, or a range that may be empty or reversed."""
        choices = [
            {"key": self.key()},
            prefix(self.random.choice([b"a", b"a/", b"b"])),
            {"key": self.key(), "range_end": b"\0"},
            {"key": b"\0", "range_end": b"\0"},
            {"key": self.key(), "range_end": self.key()},
        ]
        return self.random.choices(choices, [4, 2, 1, 1, 2])[0]

    def some_revision(self) -> int:
        recent = max(1, self.revision - self.random.randrange(12))
        near_compaction = self.compacted + self.random.randint(-1, 1)
        choices = [recent, near_compaction, self.revision, self.revision + 1, -1, 2**63 - 1]
        return self.random.choices(choices, [12, 3, 2, 1, 0.3, 0.3])[0]

    def lease(self) -> int:
        return UNKNOWN_LEASE if self.chance(0.05) else self.random.choice(LEASES)

    def range(self) -> Message:
        request = self.keys() | self.some(0.15, keys_only=True, count_only=True, serializable=True)
        request |= self.some(0.3, limit=self.random.choice([1, 1, 2, 3, 5, -1, 2**63 - 1]))
        request |= self.some(0.25, revision=self.some_revision())
        if self.chance(0.4):
            request |= {"sort_order": self.random.randrange(3), "sort_target": self.random.randrange(5)}
        for bound in ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]:
            request |= self.some(0.08, **{bound: self.some_revision()})
        return request

    def range_in_txn(self) -> Message:
        """A negative revision means the current one. Only in a transaction, etcd takes it for a compacted one."""
        request = self.range()
        if request.get("revision", 0) < 0:
            del request["revision"]
        return request

    def put(self) -> Message:
        request = {"key": self.key()} | self.some(0.4, prev_kv=True)
        request |= self.some(0.06, ignore_value=True, ignore_lease=True)
        request |= self.some(0.1 if "ignore_value" in request else 1, value=self.random.choice(VALUES))
        return request | self.some(0.2, lease=self.lease())

    def delete(self) -> Message:
        keys = self.keys() if self.chance(0.5) else {"key": self.key()}
        return keys | self.some(0.5, prev_kv=True)

    def bounded_delete(self) -> Message:
        """etcd's check for duplicate keys overlooks a delete without an end. A later `ignore_value` then crashes etcd."""
        request = self.delete()
        if request.get("range_end") == b"\0":
            request["range_end"] = KEYS[-1] + b"\0"
        return request

    def comparison(self) -> Message:
        operands: list[Message] = [
            {"version": self.random.randint(-1, 3)},
            {"create_revision": self.random.choice([0, self.some_revision()])},
            {"mod_revision": self.random.choice([0, self.some_revision()])},
            {"value": self.random.choice(VALUES)},
            {"lease": self.random.choice([0, self.lease()])},
        ]
        target = self.random.randrange(len(operands))
        operand = operands[target] if self.chance(0.95) else self.random.choice([{}, *operands])
        return self.keys() | {"target": target, "result": self.random.randrange(4)} | operand

    def operation(self, depth: int) -> Message:
        if self.chance(0.003):
            return {}
        if depth < NESTING_MAX and self.chance(0.15):
            return {"request_txn": self.txn(depth + 1)}
        choices = [
            {"request_range": self.range_in_txn()},
            {"request_put": self.put()},
            {"request_delete_range": self.bounded_delete()},
        ]
        return self.random.choices(choices, [4, 4, 1])[0]

    def operations(self, count: int, depth: int) -> list[Message]:
        while True:
            operations = [self.operation(depth) for _ in range(count)]
            if not deletes_key_of_earlier_txn(operations):
                return operations

    def txn(self, depth: int = 0) -> Message:
        return {
            "compare": [self.comparison() for _ in range(self.random.choice([0, 1, 1, 1, 2, 3]))],
            "success": self.operations(self.random.randrange(4), depth),
            "failure": self.operations(self.random.randrange(3), depth),
        }

    def long_txn(self) -> Message:
        """A transaction at the limit on operations. A nested transaction gets only the rest of its parent's limit."""
        read = {"request_range": {"key": b"a", "count_only": True}}
        count = OPERATIONS_MAX + self.random.randint(-2, 1)
        choices: list[Message] = [
            {"compare": [{"key": b"a"}] * count},
            {"success": [read] * count},
            {"failure": [read] * count},
            {"success": [{"request_txn": {"success": [read] * count}}]},
        ]
        return self.random.choice(choices)

    def grant(self) -> Message:
        """No lease runs out during a test."""
        return {"ID": self.random.choice(LEASES), "TTL": self.random.choice([3600, 86400, 86400, 9_000_000_001])}

    def call(self) -> tuple[str, Message]:
        choices: list[tuple[float, str, Any]] = [
            (25, "Range", self.range),
            (25, "Put", self.put),
            (4, "DeleteRange", self.delete),
            (30, "Txn", self.txn),
            (0.5, "Txn", self.long_txn),
            (1.5, "Compact", lambda: {"revision": self.some_revision()} | self.some(0.5, physical=True)),
            (4, "LeaseGrant", self.grant),
            (1, "LeaseRevoke", lambda: {"ID": self.lease()}),
            (2, "LeaseTimeToLive", lambda: {"ID": self.lease()} | self.some(0.7, keys=True)),
            (1, "LeaseKeepAlive", lambda: {"ID": self.lease()}),
            (1, "LeaseLeases", dict),
        ]
        _, method, make = self.random.choices(choices, [choice[0] for choice in choices])[0]
        return method, make()

    def watch(self) -> Message:
        request = self.keys() | self.some(0.5, prev_kv=True) | self.some(0.2, fragment=True)
        request |= self.some(0.3, filters=self.random.choice([[0], [1], [0, 1]]))
        request |= self.some(0.2, watch_id=self.random.randint(1, 20))
        start = self.some_revision()
        if 0 < start <= self.revision + 1:
            request |= self.some(0.6, start_revision=start + self.random.choice([0, 0, 2]))
        return request
