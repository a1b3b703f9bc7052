"""The code of `tools/benchmarks/timeline`. Only `processes` and `perf` touch the system.

processes   reads the threads and descriptors of the named processes from /proc
perf        records the kernel's tracepoints, and parses them into events
threads     turns events into the states and system calls of each thread
batches     follows each batch of requests through the system calls
report      writes the Markdown tables
command     reads the arguments, and calls the other modules

All times are nanoseconds, until `report` prints them.
"""


class TimelineError(Exception):
    """A failure that the user can correct. The message is a whole sentence."""
