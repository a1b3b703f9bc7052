"""Writes the Markdown tables."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import groupby
from statistics import median

from .batches import Batch, Step
from .perf import Window
from .threads import FILE_WRITES, Call, State, Thread

CALLS_SHOWN = 4
AWAKE_ROWS_MAX = 60
AWAKE_SHARE_MIN = 0.001

# Formats a time of the window as a share, or as a cost of one request.
Unit = Callable[[int], str]
# The begin of a row of the timeline, and its cells.
Row = tuple[int, list[str]]


def table(header: list[str], rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in [header, *rows]]
    lines.insert(1, "|---" * len(header) + "|")
    return "\n".join(lines)


def microseconds(nanoseconds: float) -> str:
    return f"{round(nanoseconds / 1000):,}"


def summary(window: Window, sends: list[Call], rate: float | None) -> str:
    seconds = window.length / 1e9
    text = f"Window: {seconds:.3f} s."
    if sends:
        mean = sum(send.result for send in sends) / len(sends)
        text += f" The clients made {len(sends) / seconds:,.0f} sends a second, with {mean:.1f} bytes on average."
    if rate:
        text += f" Rate: {rate:,.0f} requests a second."
    return text


def time_tables(threads: list[Thread], core_times: Counter[int], window: Window, rate: float | None) -> list[str]:
    units: dict[str, Unit] = {"% of the window": lambda time: f"{100 * time / window.length:.1f}"}
    if rate:
        requests = rate * window.length / 1e9
        units["us per request"] = lambda time: f"{time / 1000 / requests:.2f}"
    rows: dict[str, list[list[str]]] = {title: [] for title in units}
    for thread in threads:
        states = thread.time_by_state(window)
        if window.length - states[State.ASLEEP] < AWAKE_SHARE_MIN * window.length:
            continue
        calls = thread.running_time_by_call(window).most_common(CALLS_SHOWN)
        for title, unit in units.items():
            top = ", ".join(f"{name} {unit(time)}" for name, time in calls)
            rows[title].append([thread.label, *(unit(states[state]) for state in State), top])
    columns = [*(state.value for state in State), "running in the top system calls"]
    tables = [table([f"thread, {title}", *columns], rows[title]) for title in units]
    return [*tables, core_table(threads, core_times, window, rate)]


def core_table(threads: list[Thread], core_times: Counter[int], window: Window, rate: float | None) -> str:
    names = {thread.tid: thread.process.name for thread in threads}
    times = Counter(dict.fromkeys([*names.values(), "other threads", "idle cores"], 0))
    for tid, time in core_times.items():
        times[names.get(tid, "other threads") if tid else "idle cores"] += time
    rows = [["%", *(f"{100 * time / times.total():.1f}" for time in times.values())]]
    if rate:
        requests = rate * window.length / 1e9
        rows.append(["us per request", *(f"{time / 1000 / requests:.2f}" for time in times.values())])
    return table(["time of all cores", *times], rows)


def timeline(batches: list[Batch], threads: list[Thread]) -> list[str]:
    """Describes the median of the batches, which are sorted by their durations."""
    batch = batches[len(batches) // 2]
    p10, p90 = (microseconds(batches[len(batches) * tenths // 10].window.length) for tenths in (1, 9))
    text = (
        f"The median of {len(batches):,} batches takes {microseconds(batch.window.length)} us from the first read to "
        f"the last answer (p10 {p10} us, p90 {p90} us). The bold rows show its inferred path."
    )
    awake = sorted(row for thread in threads for row in awake_rows(thread, batch.window))
    if len(awake) > AWAKE_ROWS_MAX:
        text += f" The table omits the last {len(awake) - AWAKE_ROWS_MAX:,} periods in which a thread was awake."
    rows = sorted([*awake[:AWAKE_ROWS_MAX], *step_rows(batch, batches, threads)], key=lambda row: row[0])
    header = ["from, us", "to, us", "thread", "action", "median of all batches, us"]
    return [text, table(header, [cells for _, cells in rows])]


def step_rows(batch: Batch, batches: list[Batch], threads: list[Thread]) -> Iterator[Row]:
    labels = {thread.tid: thread.label for thread in threads}
    begins: dict[str, list[int]] = defaultdict(list)
    ends: dict[str, list[int]] = defaultdict(list)
    for other in batches:
        for step in other.steps:
            begins[step.action].append(step.begin - other.window.begin)
            ends[step.action].append(step.end - other.window.begin)
    for step in batch.steps:
        offsets = [microseconds(time - batch.window.begin) for time in (step.begin, step.end)]
        medians = f"{microseconds(median(begins[step.action]))} to {microseconds(median(ends[step.action]))}"
        yield step.begin, [*offsets, labels[step.calls[0].tid], describe(step), medians]


def describe(step: Step) -> str:
    name = step.calls[0].name
    text = f"**{step.action}**: {len(step.calls)} {name}"
    if name in {"recv", "send", *FILE_WRITES}:
        text += f", {sum(call.result for call in step.calls):,} bytes"
    return text


def awake_rows(thread: Thread, window: Window) -> Iterator[Row]:
    """Yields a row for each period from a wake to the next sleep, cut to the window."""
    spans = (span for span in thread.spans if window.overlap(span.begin, span.end))
    for is_awake, group in groupby(spans, key=lambda span: span.state is not State.ASLEEP):
        if not is_awake:
            continue
        period = list(group)
        begin = max(period[0].begin, window.begin)
        end = min(period[-1].end, window.end)
        times: Counter[State] = Counter()
        for span in period:
            times[span.state] += window.overlap(span.begin, span.end)
        calls = Counter(call.name for call in thread.calls if begin <= call.begin < end)
        offsets = [microseconds(time - window.begin) for time in (begin, end)]
        yield begin, [*offsets, thread.label, describe_period(times, calls), ""]


def describe_period(times: Counter[State], calls: Counter[str]) -> str:
    text = f"runs {microseconds(times[State.USER] + times[State.KERNEL])}"
    for state in (State.RUNNABLE, State.DISK):
        if times[state]:
            text += f", {state.value} {microseconds(times[state])}"
    if calls:
        text += "; " + ", ".join(f"{count} {name}" for name, count in calls.most_common(CALLS_SHOWN))
    return text
