"""Runs stages on their parents' snapshots, and records which stages have passed with which packages."""

import json
import subprocess
import textwrap
import time

from ..hosts import Failure
from . import STATE
from .disk import make_disk
from .guest import running_guest, save_snapshot
from .packages import packages_checksum
from .processes import in_root
from .stages import ALL, STAGES, Stage, children_of

# Maps the name of each stage that has passed to the checksum of its packages.
PASSED = STATE / "passed.json"
FAILURE_SNAPSHOT = "failure"


def read_passed() -> dict[str, str]:
    return dict(json.loads(PASSED.read_text())) if PASSED.exists() else {}


def record(stage: Stage) -> None:
    """The snapshot of a parent holds that parent's packages. A run with other packages therefore counts for neither."""
    passed = read_passed()
    checksum = packages_checksum()
    if stage.parent is not None and passed[stage.parent] != checksum:
        print(f"  note: the snapshot of {stage.parent} was made with other packages", flush=True)
        checksum = "mixed"
    PASSED.write_text(json.dumps(passed | {stage.name: checksum}))


def forget(name: str) -> None:
    """Also forgets the stages that have built on this one."""
    PASSED.write_text(json.dumps({other: value for other, value in read_passed().items() if other != name}))
    for child in children_of(name):
        forget(child)


def run_on_guest(stage: Stage) -> None:
    if stage.parent is None:
        make_disk()
    with running_guest(stage.parent):
        try:
            stage.run()
        except Failure:
            save_snapshot(FAILURE_SNAPSHOT)
            raise
        if children_of(stage.name):
            save_snapshot(stage.name)


def passes(stage: Stage) -> bool:
    print(f"{stage.name}: {stage.summary}", flush=True)
    started = time.monotonic()
    forget(stage.name)
    try:
        run_on_guest(stage)
    except Failure as error:
        print(f"{stage.name} FAILED\n{textwrap.indent(str(error), '    ')}", flush=True)
        return False
    record(stage)
    print(f"{stage.name} passed in {time.monotonic() - started:.0f} s", flush=True)
    return True


def with_missing_parents(names: list[str]) -> list[str]:
    """A parent that has passed with other packages does not run again."""
    passed = read_passed()
    plan: list[str] = []

    def add(name: str) -> None:
        parent = STAGES[name].parent
        if parent is not None and parent not in passed:
            add(parent)
        if name not in plan:
            plan.append(name)

    for name in names:
        add(name)
    return plan


def unfinished_stages() -> list[str]:
    passed = read_passed()
    return [stage.name for stage in ALL if passed.get(stage.name) != packages_checksum()]


def run_stages(names: list[str]) -> None:
    if not names:
        print("all stages have passed with these packages")
    failed = []
    for name in with_missing_parents(names):
        stage = STAGES[name]
        can_start = stage.parent is None or stage.parent in read_passed()
        if not (can_start and passes(stage)):
            failed.append(name)
    if failed:
        raise Failure(f"these stages have failed, or lack their parent: {' '.join(failed)}")


def open_shell(snapshot: str) -> None:
    with running_guest(snapshot):
        print("kubectl and helm work here, and `ssh db1` enters the guest. `exit` discards all changes.", flush=True)
        subprocess.run(in_root("bash"), check=False)
