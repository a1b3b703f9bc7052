"""Tests the analysis with invented traces."""

import unittest
from collections import Counter

from .. import TimelineError, report
from ..batches import Batch, Cluster
from ..perf import Event, Kind, Window
from ..processes import Peer, Process, Socket
from ..threads import Call, State, Thread, build_threads, call_name, core_time_by_thread

WINDOW = Window(0, 100)
TID = 7
FDATASYNC = 75
FUTEX = 202
# The leader's descriptors. Each peer reaches the leader through `LEADER`.
CLIENT, B, C = 10, 11, 12
LEADER = 3
LOG = 4


def thread_of(*events: tuple[int, int, Kind, int]) -> Thread:
    """Each event consists of the time, the current thread, the kind and the subject."""
    trace = [Event(time, 0, tid, kind, subject) for time, tid, kind, subject in events]
    return build_threads([Process("node", TID, {TID: "wal"})], trace, WINDOW)[0]


def states(*events: tuple[int, int, Kind, int]) -> Counter[State]:
    return +thread_of(*events).time_by_state(WINDOW)


class States(unittest.TestCase):
    def test_a_sync_splits_into_running_blocked_and_runnable_time(self) -> None:
        thread = thread_of(
            (10, TID, Kind.ENTER, FDATASYNC),
            (15, TID, Kind.BLOCK, 0),
            (60, 0, Kind.WAKE, TID),
            (80, 0, Kind.PREEMPT, TID),
            (82, TID, Kind.EXIT, FDATASYNC),
        )
        expected = {State.USER: 28, State.KERNEL: 7, State.DISK: 45, State.RUNNABLE: 20}
        self.assertEqual(thread.time_by_state(WINDOW), expected)
        self.assertEqual(thread.running_time_by_call(WINDOW), {"fdatasync": 7})

    def test_a_preempted_thread_waits_for_a_core(self) -> None:
        self.assertEqual(states((30, TID, Kind.PREEMPT, 9)), {State.USER: 30, State.RUNNABLE: 70})

    def test_a_call_that_began_before_the_recording_is_known_by_its_end(self) -> None:
        for number, state in ((FDATASYNC, State.DISK), (FUTEX, State.ASLEEP)):
            times = states((40, 0, Kind.WAKE, TID), (50, 0, Kind.PREEMPT, TID), (55, TID, Kind.EXIT, number))
            self.assertEqual(times, {state: 40, State.RUNNABLE: 10, State.KERNEL: 5, State.USER: 45})

    def test_a_wake_does_not_stop_a_running_thread(self) -> None:
        times = states((0, TID, Kind.ENTER, FUTEX), (5, 9, Kind.WAKE, TID), (8, TID, Kind.BLOCK, 0))
        self.assertEqual(times, {State.KERNEL: 8, State.ASLEEP: 92})

    def test_a_process_without_events_or_one_that_ends_is_an_error(self) -> None:
        with self.assertRaisesRegex(TimelineError, "no events"):
            states((5, 9, Kind.ENTER, FUTEX))
        with self.assertRaisesRegex(TimelineError, "ended"):
            states((5, TID, Kind.END, 0))

    def test_the_descriptor_decides_the_name_of_a_write(self) -> None:
        process = Process("node", 1, files={4}, sockets={5: Socket("a", "b", listens=False)})
        self.assertEqual([call_name(process, 1, at) for at in (4, 5, 6)], ["file write", "send", "write"])

    def test_a_core_without_events_is_idle(self) -> None:
        events = [Event(20, 0, 0, Kind.PREEMPT, TID), Event(50, 0, TID, Kind.BLOCK, 9)]
        self.assertEqual(core_time_by_thread(events, WINDOW, cores=2), {0: 120, TID: 30, 9: 50})

    def test_the_rate_turns_shares_into_microseconds(self) -> None:
        thread = thread_of((30, TID, Kind.PREEMPT, 0))
        shares, costs, cores = report.time_tables([thread], Counter({TID: 30, 0: 70}), WINDOW, rate=1000)
        self.assertIn("| node: wal | 30.0 | 0.0 | 70.0 |", shares)
        self.assertIn("| node: wal | 300.00 | 0.00 | 700.00 |", costs)
        self.assertIn("| % | 30.0 | 0.0 | 70.0 |", cores)


class Trace:
    """A leader, two followers and a client, with one thread each. Each call takes 1 ns, unless it has an `end`."""

    def __init__(self) -> None:
        self.threads: dict[str, Thread] = {}
        for tid, name in enumerate(("leader", "b", "c", "load"), start=1):
            process = Process(name, tid, {tid: "main"}, sockets={0: Socket("", "", listens=name != "load")})
            self.threads[name] = Thread(process, tid)
        for name, descriptor in (("load", CLIENT), ("b", B), ("c", C)):
            self.threads["leader"].process.peers[descriptor] = Peer(name, LEADER)
            self.threads[name].process.peers[LEADER] = Peer("leader", descriptor)

    def call(self, process: str, time: int, name: str, descriptor: int = LOG, size: int = 100, end: int = 0) -> None:
        thread = self.threads[process]
        thread.calls.append(Call(time, end or time + 1, thread.tid, name, descriptor, size))

    def turn(self, time: int, name: str, descriptor: int) -> None:
        self.call("leader", time - 2, "epoll_wait")
        self.call("leader", time, name, descriptor)
        self.call("leader", time + 2, "epoll_wait")

    def write(self, start: int, answer: int) -> None:
        """The disks finish in the order leader, b, c. The leader has a majority at `start + 61`."""
        self.turn(start, "recv", CLIENT)
        self.call("leader", start + 4, "send", B, size=20)
        self.call("leader", start + 10, "pwrite")
        self.call("leader", start + 12, "fdatasync", end=start + 30)
        for name, descriptor, sent, synced in (("b", B, 6, 50), ("c", C, 8, 300)):
            self.call("leader", start + sent, "send", descriptor)
            self.call(name, start + 20, "recv", LEADER)
            self.call(name, start + 22, "pwrite")
            self.call(name, start + 24, "fdatasync", end=start + synced)
            self.call(name, start + synced + 2, "send", LEADER)
            self.turn(start + synced + 10, "recv", descriptor)
        self.turn(start + answer, "send", CLIENT)

    def batches(self) -> list[Batch]:
        threads = list(self.threads.values())
        return Cluster([thread.process for thread in threads], threads).batches(Window(0, 10**9))


def three_writes() -> Trace:
    trace = Trace()
    for start, answer in ((1000, 90), (2000, 70), (3000, 80)):
        trace.write(start, answer)
    return trace


class Batches(unittest.TestCase):
    def test_a_write_passes_the_follower_and_skips_a_heartbeat(self) -> None:
        batch = three_writes().batches()[1]
        path = {step.action: step.begin - 3000 for step in batch.steps if not step.action.endswith(" c")}
        expected = {
            "polls before the requests": -2,
            "reads the requests": 0,
            "sends to b": 6,
            "writes the log of leader": 10,
            "syncs the log of leader": 12,
            "receives the entries on b": 20,
            "writes the log of b": 22,
            "syncs the log of b": 24,
            "acknowledges for b": 52,
            "reads the acknowledgement of b": 60,
            "sends the answers": 80,
            "polls after the answers": 82,
        }
        self.assertEqual(path, expected)

    def test_an_answer_before_the_majority_belongs_to_an_earlier_request(self) -> None:
        trace = three_writes()
        trace.turn(3040, "send", CLIENT)
        self.assertEqual([batch.window.length for batch in trace.batches()], [71, 81, 91])

    def test_a_batch_without_an_answer_does_not_count(self) -> None:
        trace = three_writes()
        trace.turn(4000, "recv", CLIENT)
        self.assertEqual(len(trace.batches()), 3)

    def test_the_report_shows_the_median_of_the_turns_that_read_bytes(self) -> None:
        trace = Trace()
        for start, answer in ((100_000, 9000), (200_000, 2000), (300_000, 4000)):
            trace.call("leader", start - 2, "epoll_wait")
            trace.call("leader", start, "recv", CLIENT)
            trace.call("leader", start + 2, "recv", CLIENT, size=-11)
            trace.call("leader", start + answer, "send", CLIENT)
            trace.call("leader", start + answer + 2, "epoll_wait")
        text, table = report.timeline(trace.batches(), list(trace.threads.values()))
        self.assertIn("The median of 3 batches takes 4 us", text)
        self.assertIn("| 0 | 0 | leader: main | **reads the requests**: 1 recv, 100 bytes | 0 to 0 |", table)
        self.assertIn("| 4 | 4 | leader: main | **sends the answers**: 1 send, 100 bytes | 4 to 4 |", table)
