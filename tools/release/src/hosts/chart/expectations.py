"""Small steps that the chart's scenarios share."""

from .. import Failure
from ..host import Result
from .release import Release

RAFTKV = "kubectl exec raftkv-0 -- raftkv"


def lines_with(phrase: str, script: str) -> str:
    """The release stands in for the other commands of a block."""
    lines = [line for line in script.splitlines() if phrase in line]
    if not lines:
        raise Failure(f"this block no longer contains {phrase!r}:\n{script}")
    return "\n".join(lines)


def expect_failure(what: str, result: Result, phrase: str) -> None:
    if result.status == 0 or phrase not in result.output:
        raise Failure(f"{what} must fail with {phrase!r}, but ends with status {result.status} and:\n{result.output}")


def expect_voters(release: Release, count: int) -> None:
    release.await_readiness()
    release.host.eventually(f"(($({RAFTKV} member list | grep -c ' voter') == {count}))")
    release.host.expect(f"{RAFTKV} get greeting", "hello")
