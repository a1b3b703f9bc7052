"""Reads a node's metrics."""

import re

from ..hosts import Failure

MIB = 1 << 20


def memory_limit_in(metrics: str) -> int:
    found = re.search(r"^raftkv_memory_limit_bytes (\d+)$", metrics, re.MULTILINE)
    if not found:
        raise Failure(f"the metrics lack the memory limit:\n{metrics}")
    return int(found[1])
