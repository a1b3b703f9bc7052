"""Turns events into the states and system calls of each thread, and into the use of the cores.

| state       | event                   | next state                                 |
|-------------|-------------------------|--------------------------------------------|
| USER        | enters a system call    | KERNEL                                     |
| KERNEL      | leaves the system call  | USER                                       |
| running     | is preempted, or yields | RUNNABLE                                   |
| running     | blocks                  | DISK inside a disk call, otherwise ASLEEP  |
| DISK/ASLEEP | is woken                | RUNNABLE                                   |
| RUNNABLE    | gets a core             | KERNEL inside a system call, otherwise USER |

A wake counts from `sched_waking`, so RUNNABLE includes the time in which an idle core wakes up. That event can precede
the thread's switch. The later `sched_wakeup` ends the sleep then.
"""

from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from . import TimelineError
from .perf import SWITCHES, Event, Kind, Window
from .processes import Process

# The numbers are those of x86_64. Variants of a call share one name.
CALL_NUMBERS = {
    "read": (0, 19),
    "write": (1, 20),
    "open": (2, 257),
    "close": (3,),
    "stat": (4, 5, 262, 332),
    "poll": (7, 271),
    "lseek": (8,),
    "mmap": (9,),
    "mprotect": (10,),
    "munmap": (11,),
    "brk": (12,),
    "pread": (17, 295, 327),
    "pwrite": (18, 296, 328),
    "sched_yield": (24,),
    "mremap": (25,),
    "madvise": (28,),
    "nanosleep": (35, 230),
    "getpid": (39,),
    "accept": (43, 288),
    "send": (44, 46),
    "recv": (45, 47),
    "fsync": (74,),
    "fdatasync": (75,),
    "ftruncate": (77,),
    "rename": (82, 264, 316),
    "unlink": (87, 263),
    "futex": (202,),
    "clock_gettime": (228,),
    "epoll_wait": (232, 281, 441),
    "epoll_ctl": (233,),
    "sync_file_range": (277,),
    "fallocate": (285,),
    "timerfd_settime": (286,),
}
CALL_NAMES = {number: name for name, numbers in CALL_NUMBERS.items() for number in numbers}
POLLS = {"epoll_wait", "poll"}
SYNCS = {"fsync", "fdatasync"}
FILE_WRITES = {"pwrite", "file write"}
DISK_CALLS = (
    SYNCS | FILE_WRITES | {"pread", "file read", "ftruncate", "rename", "unlink", "sync_file_range", "fallocate"}
)
UNKNOWN_DESCRIPTOR = -1


class State(Enum):
    USER = "user code"
    KERNEL = "system calls"
    RUNNABLE = "waits for a core"
    DISK = "blocked on disk"
    ASLEEP = "asleep"


class Span(NamedTuple):
    begin: int
    end: int
    state: State
    call: str | None


class Call(NamedTuple):
    begin: int
    end: int
    tid: int
    name: str
    descriptor: int
    result: int


@dataclass
class Thread:
    process: Process
    tid: int
    spans: list[Span] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)

    @property
    def label(self) -> str:
        name = self.process.threads[self.tid]
        has_namesake = list(self.process.threads.values()).count(name) > 1
        suffix = f" {self.tid}" if has_namesake and self.tid != self.process.pid else ""
        return f"{self.process.name}: {name}{suffix}"

    def time_by_state(self, window: Window) -> Counter[State]:
        times: Counter[State] = Counter()
        for span in self.spans:
            times[span.state] += window.overlap(span.begin, span.end)
        return times

    def running_time_by_call(self, window: Window) -> Counter[str]:
        times: Counter[str] = Counter()
        for span in self.spans:
            if span.state is State.KERNEL and span.call:
                times[span.call] += window.overlap(span.begin, span.end)
        return +times


def call_name(process: Process, number: int, descriptor: int) -> str:
    name = CALL_NAMES.get(number, f"call {number}")
    if name in ("read", "write"):
        if descriptor in process.sockets:
            return "recv" if name == "read" else "send"
        if descriptor in process.files:
            return f"file {name}"
    return name


def build_threads(processes: list[Process], events: list[Event], window: Window) -> list[Thread]:
    """Returns the threads that have events."""
    concerning: dict[int, list[Event]] = {tid: [] for process in processes for tid in process.threads}
    for event in events:
        if event.time > window.end:
            break
        if event.tid in concerning:
            concerning[event.tid].append(event)
        is_scheduling = event.kind is Kind.WAKE or event.kind in SWITCHES
        if is_scheduling and event.subject != event.tid and event.subject in concerning:
            concerning[event.subject].append(event)
    threads = [Thread(process, tid) for process in processes for tid in process.threads if concerning[tid]]
    if not threads:
        raise TimelineError("The named processes caused no events; start the load first, and check the ids.")
    for thread in threads:
        replay(thread, concerning[thread.tid], window)
    return threads


def replay(thread: Thread, events: list[Event], window: Window) -> None:
    since = min(window.begin, events[0].time)
    call = call_in_progress(thread, events, since)
    state = state_before(events[0], thread.tid, call)
    for event in events:
        name = call.name if call else None
        thread.spans.append(Span(since, event.time, state, name))
        since = event.time
        if event.kind is Kind.ENTER:
            name = call_name(thread.process, event.subject, event.value)
            call = Call(event.time, event.time, thread.tid, name, event.value, 0)
        elif event.kind is Kind.EXIT and call:
            thread.calls.append(Call(call.begin, event.time, call.tid, call.name, call.descriptor, event.value))
            call = None
        elif event.kind is Kind.END and event.tid == thread.process.pid == thread.tid:
            raise TimelineError(f"Process {thread.tid} ({thread.process.name}) ended during the recording.")
        state = state_after(event, thread.tid, call, state)
    thread.spans.append(Span(since, window.end, state, call.name if call else None))


def call_in_progress(thread: Thread, events: list[Event], begin: int) -> Call | None:
    """Finds the system call that the thread entered before the recording."""
    first = next((event for event in events if event.kind in (Kind.ENTER, Kind.EXIT)), None)
    if first is None or first.kind is Kind.ENTER:
        return None
    name = call_name(thread.process, first.subject, UNKNOWN_DESCRIPTOR)
    return Call(begin, begin, thread.tid, name, UNKNOWN_DESCRIPTOR, 0)


def state_before(event: Event, tid: int, call: Call | None) -> State:
    if event.tid == tid:
        return running(call)
    return blocked(call) if event.kind is Kind.WAKE else State.RUNNABLE


def state_after(event: Event, tid: int, call: Call | None, state: State) -> State:
    if event.tid != tid and event.kind is Kind.WAKE:
        return State.RUNNABLE if state in (State.DISK, State.ASLEEP) else state
    if event.tid != tid or event.kind not in SWITCHES:
        return running(call)
    return State.RUNNABLE if event.kind is Kind.PREEMPT else blocked(call)


def running(call: Call | None) -> State:
    return State.KERNEL if call else State.USER


def blocked(call: Call | None) -> State:
    return State.DISK if call and call.name in DISK_CALLS else State.ASLEEP


def core_time_by_thread(events: list[Event], window: Window, cores: int) -> Counter[int]:
    """Sums the time of all cores by thread id. The id 0 gets the idle time, and each core without events."""
    times: Counter[int] = Counter()
    last: dict[int, Event] = {}
    for event in events:
        if previous := last.get(event.core):
            times[holder_after(previous)] += window.overlap(previous.time, event.time)
        else:
            times[event.tid] += window.overlap(window.begin, event.time)
        last[event.core] = event
    for event in last.values():
        times[holder_after(event)] += window.overlap(event.time, window.end)
    times[0] += max(0, cores - len(last)) * window.length
    return times


def holder_after(event: Event) -> int:
    return event.subject if event.kind in SWITCHES else event.tid
