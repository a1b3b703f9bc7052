"""Measures the cost of one cut-off member for a kube-apiserver with three endpoints, and for its scheduler."""

import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from enum import Enum
from http import HTTPStatus

from apiserver import CACHED, UNCACHED, ApiServer, path_of
from partition import PeerNetwork
from processes import eventually
from scheduler import Scheduler
from stores import Etcd
from web import connect, exchange

CUT_S = 12
# Within this time, a member may not have noticed the cut yet.
NOTICE_S = 2
# The writes go on for this time after the cut, while the member catches up.
RETURN_S = 3
WRITES_PER_S = 10
WRITES = (CUT_S + RETURN_S) * WRITES_PER_S
FINALIZER = "raftkv.test/patched"


class Role(Enum):
    FOLLOWER = "follower"
    LEADER = "leader"


@dataclass(frozen=True)
class Write:
    """Each write has its own object. Even writes create a ConfigMap. Odd writes append to a list in a Secret.

    The API server writes by compare-and-swap. If its client repeats an applied write, the comparison fails. The server
    then answers a creation with a conflict, and applies a patch a second time.
    """

    name: str
    is_creation: bool

    def path(self) -> str:
        return f"{path_of(CACHED if self.is_creation else UNCACHED)}/{self.name}"

    def prepare(self, server: ApiServer) -> None:
        if not self.is_creation:
            metadata = {"name": self.name, "finalizers": ["raftkv.test/created"]}
            server.request("POST", path_of(UNCACHED), {"metadata": metadata}, HTTPStatus.CONFLICT)

    def send(self, server: ApiServer) -> int:
        """Makes one attempt, and returns its status."""
        connection = connect(server.address, server.tls)
        if self.is_creation:
            headers = server.headers | {"Content-Type": "application/json"}
            return exchange(connection, "POST", path_of(CACHED), headers, {"metadata": {"name": self.name}})[0]
        headers = server.headers | {"Content-Type": "application/json-patch+json"}
        patch = [{"op": "add", "path": "/metadata/finalizers/-", "value": FINALIZER}]
        return exchange(connection, "PATCH", self.path(), headers, patch)[0]

    def count_effects(self, server: ApiServer, status: int) -> int:
        found, item = server.attempt("GET", self.path())
        if self.is_creation:
            return int(found == HTTPStatus.OK) + int(status == HTTPStatus.CONFLICT)
        return int(item["metadata"]["finalizers"].count(FINALIZER))


@dataclass(frozen=True)
class Answer:
    # The time from the start of the cut until the write was sent.
    sent_s: float
    took_s: float
    status: int

    def has_failed(self) -> bool:
        return self.status >= HTTPStatus.MULTIPLE_CHOICES


@dataclass(frozen=True)
class Outcome:
    answers: list[Answer]
    applied_twice: int
    lost_writes: int
    has_lost_election: bool

    def failed(self) -> list[Answer]:
        return [answer for answer in self.answers if answer.has_failed()]

    def failed_late(self) -> list[Answer]:
        return [answer for answer in self.failed() if answer.sent_s >= NOTICE_S]

    def slowest_late_s(self) -> float:
        return max(answer.took_s for answer in self.answers if answer.sent_s >= NOTICE_S)


class ControlPlane:
    """Three members behind relays, an API server and a scheduler."""

    def __init__(self, store: Etcd) -> None:
        self.store = store
        self.network = PeerNetwork(store)
        store.start()
        self.server = ApiServer(store.site)
        self.server.start(store)
        self.scheduler = Scheduler(self.server)
        self.cuts = 0

    def stop(self) -> None:
        for process in [self.scheduler.process, self.server.process, *(node.process for node in self.store.nodes)]:
            process.kill()

    def measure(self, role: Role) -> Outcome:
        self.cuts += 1
        writes = [Write(f"write-{self.cuts}-{number}", number % 2 == 0) for number in range(WRITES)]
        for write in writes:
            write.prepare(self.server)
        if not self.scheduler.process.is_running():
            self.scheduler = Scheduler(self.server)
        answers = self.write_during_cut(role, writes)
        for node in self.store.nodes:
            self.store.await_service(node)
        effects = [write.count_effects(self.server, answer.status) for write, answer in zip(writes, answers)]
        return Outcome(
            answers,
            applied_twice=sum(count > 1 for count in effects),
            lost_writes=sum(count == 0 and not answer.has_failed() for count, answer in zip(effects, answers)),
            has_lost_election=not self.scheduler.still_leads(),
        )

    def write_during_cut(self, role: Role, writes: list[Write]) -> list[Answer]:
        """Sends the writes at a fixed rate, however long the earlier ones take."""
        node = self.store.leader() if role is Role.LEADER else self.store.followers()[0]
        member = self.store.client(node)
        futures: list[Future[Answer]] = []

        def send(write: Write) -> Answer:
            sent = time.monotonic()
            status = write.send(self.server)
            return Answer(sent - cut_at, time.monotonic() - sent, status)

        def send_until(end_s: int) -> None:
            for number in range(len(futures), end_s * WRITES_PER_S):
                futures.append(threads.submit(send, writes[number]))
                time.sleep(max(0, cut_at + (number + 1) / WRITES_PER_S - time.monotonic()))

        with ThreadPoolExecutor(len(writes)) as threads:
            with self.network.cut_off(node):
                cut_at = time.monotonic()
                send_until(CUT_S)
                eventually("the cut has cost the member its leader", lambda: "leader" not in member.call("Status"))
            send_until(CUT_S + RETURN_S)
        return [future.result() for future in futures]
