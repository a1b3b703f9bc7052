"""Runs commands, and checks and awaits their results."""

import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from ..hosts import Failure
from . import ROOT

# The guest is many times slower than this machine, which may be busy too.
DEADLINE_S = 900
POLL_INTERVAL_S = 3
ROOT_VARIABLES = [
    "PATH=/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME=/root",
    "LC_ALL=C.UTF-8",
    "KUBECONFIG=/state/admin.conf",
]

Value = TypeVar("Value")
Command = list[str | Path]


class CommandError(Failure):
    def __init__(self, command: Command, output: str) -> None:
        super().__init__(f"this command has failed: {shlex.join(map(str, command))}\n{output}")
        self.output = output


def run(command: Command, stdin: str = "") -> str:
    """Returns the standard output. A status other than 0 is an error."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from error
    if done.returncode != 0:
        raise CommandError(command, done.stdout + done.stderr)
    return done.stdout.strip()


def in_root(*command: str | Path) -> Command:
    return ["chroot", ROOT, "env", "--ignore-environment", *ROOT_VARIABLES, *command]


def run_outside_guest(script: str, stdin: str = "") -> str:
    """Runs a script in the Debian root, without emulation."""
    return run(in_root("bash", "-e", "-o", "pipefail", "-c", script), stdin)


def refusal(action: Callable[[], object]) -> str:
    """Returns the output of a command that must fail."""
    try:
        result = action()
    except CommandError as error:
        return error.output
    raise Failure(f"a command has succeeded, but should have failed:\n{result}")


def expect(claim: str, actual: Value, expected: Value) -> None:
    if actual != expected:
        raise Failure(f"not true: {claim}\nexpected: {expected!r}\nactual:   {actual!r}")
    print(f"  {claim}", flush=True)


def expect_in(claim: str, text: str, part: str) -> None:
    if part not in text:
        raise Failure(f"not true: {claim}\n{part!r} is missing in:\n{text}")
    print(f"  {claim}", flush=True)


def wait_until(claim: str, read: Callable[[], Value], expected: Value) -> None:
    """A command that fails counts as another result, because its server may still be starting."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        actual: Value | CommandError
        try:
            actual = read()
        except CommandError as error:
            actual = error
        if actual == expected or time.monotonic() > deadline:
            return expect(claim, actual, expected)
        time.sleep(POLL_INTERVAL_S)


def wait_for_success(claim: str, action: Callable[[], object]) -> None:
    def attempt() -> str:
        action()
        return "success"

    wait_until(claim, attempt, "success")
