"""The same seeded random requests go to a real etcd and to a cluster. RAFTKV_SEEDS=0..100 runs more seeds."""

import itertools
import os

import pytest

from comparison import Comparison, without_ids
from random_requests import RandomRequests
from rpc import Message
from stores import Stores
from watches import Watches

SEEDS = range(*map(int, os.environ.get("RAFTKV_SEEDS", "0..6").split("..")))
STEPS = 1000
WATCHES_MAX = 10


class Run:
    def __init__(self, seed: int, comparison: Comparison) -> None:
        self.requests = RandomRequests(seed)
        self.comparison = comparison
        self.etcd_watches = Watches(comparison.etcd)
        self.raftkv_watches = Watches(comparison.raftkv)
        self.watches: dict[int, Message] = {}
        self.latest_start = 0

    def step(self) -> None:
        if self.requests.chance(0.04) and len(self.watches) < WATCHES_MAX:
            self.create_watch()
        elif self.requests.chance(0.015) and self.watches:
            self.cancel_watch()
        else:
            self.call(*self.requests.call())

    def call(self, method: str, request: Message) -> None:
        if method == "Compact":
            # Otherwise timing would decide whether the compaction cancels a watch.
            self.compare_events()
        known_differences = len(self.comparison.differences)
        answer = self.comparison.call(method, **request)
        if len(self.comparison.differences) > known_differences:
            self.stop_if_diverged()
        if method == "Compact" and "header" in answer:
            self.requests.compacted = request["revision"]
        if "header" in answer:
            self.requests.revision = answer["header"]["revision"]

    def stop_if_diverged(self) -> None:
        """With different revisions, all later answers would differ too."""
        if self.comparison.etcd.revision() != self.comparison.raftkv.revision():
            self.comparison.finish()

    def create_watch(self) -> None:
        request = self.requests.watch()
        if 0 < request.get("start_revision", 0) < self.requests.compacted:
            self.compare_compacted_watch(request)
            return
        expected = without_ids(self.etcd_watches.create(**request))
        self.comparison.compare(f"Watch {request}", expected, without_ids(self.raftkv_watches.create(**request)))
        if not expected.get("canceled"):
            self.watches[expected.get("watch_id", 0)] = request
            self.latest_start = max(self.latest_start, request.get("start_revision", self.requests.revision + 1))

    def compare_compacted_watch(self, request: Message) -> None:
        """Uses streams of its own, because etcd sends no progress on a stream with a compacted watch."""
        answers = []
        for client in [self.comparison.etcd, self.comparison.raftkv]:
            watches = Watches(client)
            created = watches.create(**request)
            canceled = {} if created.get("canceled") else watches.receive()
            # etcd's header has revision 0 here. Clients read only `compact_revision`.
            canceled.pop("header", None)
            answers.append(without_ids([created, canceled]))
            watches.stream.close()
        self.comparison.compare(f"Watch {request}", *answers)

    def cancel_watch(self) -> None:
        self.compare_events()
        watch = self.requests.random.choice(sorted(self.watches))
        del self.watches[watch]
        answers = [without_ids(watches.cancel(watch)) for watches in [self.etcd_watches, self.raftkv_watches]]
        self.comparison.compare(f"cancel watch {watch}", *answers)

    def compare_events(self) -> None:
        if not self.watches:
            return
        # A watch that begins in the future gets no progress.
        while self.requests.revision < self.latest_start:
            self.call("Put", {"key": b"c"})
        self.etcd_watches.await_progress(self.requests.revision)
        self.raftkv_watches.await_progress(self.requests.revision)
        expected = self.etcd_watches.take_events()
        actual = self.raftkv_watches.take_events()
        for event in itertools.chain(*expected.values(), *actual.values()):
            # At the revision of the compaction, etcd has dropped the previous version. raftkv may still have it.
            if event["kv"]["mod_revision"] == self.requests.compacted:
                event.pop("prev_kv", None)
        for watch, request in self.watches.items():
            self.comparison.compare(f"events of {request}", expected.get(watch), actual.get(watch))


@pytest.mark.parametrize("seed", SEEDS)
def test_random_requests_get_the_answers_of_etcd(stores: Stores, seed: int) -> None:
    tested = stores.tested()
    node = tested.leader() if seed % 2 == 0 else tested.followers()[0]
    comparison = Comparison(stores.etcd().client(), tested.client(node))
    run = Run(seed, comparison)
    for _ in range(STEPS):
        run.step()
    run.compare_events()
    comparison.finish()
