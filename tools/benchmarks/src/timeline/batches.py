"""Follows each batch of requests through the system calls of the server, its followers and its clients.

A batch consists of the clients' bytes that a thread of the server reads between two polls. The trace holds no contents,
so the path of the batch's last read is inferred: each step is the earliest call that can follow the step before.

    client sends -> server reads -+-> server writes, syncs ----------------------------+-> majority -> server answers
                                  +-> server sends -> follower reads, writes, syncs,   |
                                      acknowledges -> server reads --------------------+
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from .perf import Window
from .processes import Process
from .threads import FILE_WRITES, POLLS, SYNCS, Call, Thread

# A server under a load of reads may still sync a file now and then.
WRITE_LOAD_SYNCS_MIN = 3


class Step(NamedTuple):
    action: str
    calls: list[Call]

    @property
    def begin(self) -> int:
        return self.calls[0].begin

    @property
    def end(self) -> int:
        return self.calls[-1].end


@dataclass
class Batch:
    # From the server's first read to its last answer.
    window: Window
    steps: list[Step]


class Series:
    """Calls of one kind. The searches assume that the calls don't overlap, like the calls of one thread."""

    def __init__(self, calls: Iterable[Call] = ()) -> None:
        self.calls = sorted(calls)

    def first_begun_after(self, time: int, bytes_min: int = 0) -> Call | None:
        for at in range(bisect_left(self.calls, time, key=lambda call: call.begin), len(self.calls)):
            if self.calls[at].result >= bytes_min:
                return self.calls[at]
        return None

    def first_ended_after(self, time: int) -> Call | None:
        at = bisect_left(self.calls, time, key=lambda call: call.end)
        return self.calls[at] if at < len(self.calls) else None

    def last_begun_before(self, time: int) -> Call | None:
        at = bisect_left(self.calls, time, key=lambda call: call.begin)
        return self.calls[at - 1] if at else None

    def between(self, begin: int, end: int) -> list[Call]:
        first, last = (bisect_left(self.calls, time, key=lambda call: call.begin) for time in (begin, end))
        return self.calls[first:last]


class Activity:
    """The system calls of one process, sorted for searches."""

    def __init__(self, process: Process, all_threads: list[Thread]) -> None:
        self.process = process
        self.threads = [thread for thread in all_threads if thread.process is process]
        self.polls = {thread.tid: Series(named(thread.calls, POLLS)) for thread in self.threads}
        # The log's thread syncs most often. Other threads write snapshots, or prepare files.
        log = max((thread.calls for thread in self.threads), key=lambda calls: len(named(calls, SYNCS)), default=[])
        self.log_writes = Series(named(log, FILE_WRITES))
        self.log_syncs = Series(named(log, SYNCS))
        groups: dict[tuple[str, int | str], list[Call]] = defaultdict(list)
        for thread in self.threads:
            for call in named(thread.calls, {"recv", "send"}):
                if call.result > 0 and (peer := process.peers.get(call.descriptor)):
                    groups[call.name, call.descriptor].append(call)
                    groups[call.name, peer.process].append(call)
        self.groups = defaultdict(Series, {key: Series(calls) for key, calls in groups.items()})

    def reads(self, descriptor_or_peer: int | str) -> Series:
        return self.groups["recv", descriptor_or_peer]

    def sends(self, descriptor_or_peer: int | str) -> Series:
        return self.groups["send", descriptor_or_peer]


def named(calls: list[Call], names: set[str]) -> list[Call]:
    return [call for call in calls if call.name in names]


class Cluster:
    """The first process is the server. Among its peers, each follower listens on a port, and no client does."""

    def __init__(self, processes: list[Process], threads: list[Thread]) -> None:
        self.server = Activity(processes[0], threads)
        connected = {peer.process for peer in processes[0].peers.values()}
        peers = [Activity(process, threads) for process in processes[1:] if process.name in connected]
        self.followers = [peer for peer in peers if peer.process.listens]
        self.clients = {peer.process.name: peer for peer in peers if not peer.process.listens}
        self.requests = Series(call for name in self.clients for call in self.server.reads(name).calls)
        self.answers = Series(call for name in self.clients for call in self.server.sends(name).calls)
        self.has_write_load = len(self.server.log_syncs.calls) >= WRITE_LOAD_SYNCS_MIN

    def client_sends(self, window: Window) -> list[Call]:
        server = self.server.process.name
        return [call for client in self.clients.values() for call in client.sends(server).between(*window)]

    def batches(self, window: Window) -> list[Batch]:
        """Returns the batches that begin and end inside the window, the shortest first."""
        batches = (self.follow(reads) for reads in self.turns() if reads[0].begin >= window.begin)
        return sorted((batch for batch in batches if batch), key=lambda batch: batch.window.length)

    def turns(self) -> Iterator[list[Call]]:
        for tid, polls in self.server.polls.items():
            for poll, next_poll in zip(polls.calls, polls.calls[1:]):
                if reads := [call for call in self.requests.between(poll.end, next_poll.begin) if call.tid == tid]:
                    yield reads

    def follow(self, reads: list[Call]) -> Batch | None:
        steps = [Step("reads the requests", reads)]
        earliest_answer = reads[0].end
        if self.has_write_load:
            committed = self.follow_commit(reads[-1], steps)
            if committed is None:
                return None
            earliest_answer = committed
        answer = self.server.sends(reads[-1].descriptor).first_begun_after(max(earliest_answer, reads[-1].end))
        if answer is None:
            return None
        answers = self.answers_beside(answer, reads, earliest_answer)
        if not answers:
            return None
        steps.append(Step("sends the answers", answers))
        steps += self.outer_steps(reads, answer)
        return Batch(Window(reads[0].begin, answers[-1].end), sorted(steps, key=lambda step: step.begin))

    def follow_commit(self, read: Call, steps: list[Step]) -> int | None:
        """Adds the steps of all nodes, and returns the time at which the server knows of a majority."""
        paths = [follow_disk(self.server, read.end)]
        paths += [follow_replication(self.server, follower, read) for follower in self.followers]
        for path in paths:
            steps += path
        durable = sorted(path[-1].end for path in paths if path)
        # An even count suggests a node that the user has not named. That node may complete the majority.
        majority = (len(paths) + 1) // 2
        return durable[majority - 1] if len(durable) >= majority else None

    def answers_beside(self, answer: Call, reads: list[Call], earliest: int) -> list[Call]:
        """Returns the sends to the batch's connections in the turn of `answer`."""
        polls = self.server.polls[answer.tid]
        before = polls.last_begun_before(answer.begin)
        after = polls.first_begun_after(answer.end)
        if before is None or after is None:
            return []
        descriptors = {read.descriptor for read in reads}
        turn = self.answers.between(max(before.end, earliest), after.begin)
        return [call for call in turn if call.descriptor in descriptors and call.tid == answer.tid]

    def outer_steps(self, reads: list[Call], answer: Call) -> list[Step]:
        peer = self.server.process.peers[answer.descriptor]
        client = self.clients[peer.process]
        calls = {
            "sends the last request": client.sends(peer.descriptor).last_begun_before(reads[-1].end),
            "polls before the requests": self.server.polls[reads[0].tid].last_begun_before(reads[0].begin),
            "polls after the answers": self.server.polls[answer.tid].first_begun_after(answer.end),
            "reads the last request's answer": client.reads(peer.descriptor).first_ended_after(answer.begin),
        }
        return [Step(action, [call]) for action, call in calls.items() if call]


def follow_disk(node: Activity, time: int) -> list[Step]:
    """Returns the steps that make bytes durable which arrived at `time`, or no steps if the trace ends first."""
    write = node.log_writes.first_begun_after(time)
    sync = write and node.log_syncs.first_begun_after(write.end)
    if not write or not sync:
        return []
    name = node.process.name
    writes = node.log_writes.between(write.begin, sync.begin)
    return [Step(f"writes the log of {name}", writes), Step(f"syncs the log of {name}", [sync])]


def follow_replication(server: Activity, follower: Activity, request: Call) -> list[Step]:
    """Returns the steps up to the follower's acknowledgement, or no steps if the trace ends first."""
    name = follower.process.name
    # A much smaller message is a heartbeat, or belongs to other requests.
    send = server.sends(name).first_begun_after(request.end, bytes_min=request.result // 2)
    # On loopback, the receiver can finish its read before the sender's call returns.
    read = send and follower.reads(server.process.name).first_ended_after(send.begin)
    disk = follow_disk(follower, read.end) if read else []
    acknowledgement = follower.sends(server.process.name).first_begun_after(disk[-1].end) if disk else None
    receipt = acknowledgement and server.reads(name).first_ended_after(acknowledgement.begin)
    if not (send and read and acknowledgement and receipt):
        return []
    return [
        Step(f"sends to {name}", [send]),
        Step(f"receives the entries on {name}", [read]),
        *disk,
        Step(f"acknowledges for {name}", [acknowledgement]),
        Step(f"reads the acknowledgement of {name}", [receipt]),
    ]
