"""Reads the arguments, runs the scenarios, and reports their results."""

import argparse
import fcntl
import os
import shutil
import signal
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from . import CACHE, Failure, UnfitMachine, machine, packages
from .lab import open_lab
from .manual import check_same_configuration
from .root import debian_root
from .scenario import Scenario, check_coverage, load_all

# Automake and Meson also take this status for a skipped test.
STATUS_UNFIT_MACHINE = 77

DESCRIPTION = """\
Boots hosts with Debian 13, a real systemd, Docker and Podman. Runs the commands of the manual's pages
production, on-call, swap and containers there, with the packages, and checks their results. It also runs the
containers of the Helm chart under Docker; micromamba fetches Helm and kubectl for that.

The hosts have their own namespaces, and no route to any other network. They need root on Debian, and run as
the machine's real root. Their bridges, overlays and firewall rules can make its kernel load modules.

The first run installs debootstrap on the machine, which updates apt's lists, and builds the hosts' root in
target/hosts/root (1 GB). Delete that folder to get newer packages.
target/hosts/logs gets each command and its output."""

STATUSES = f"""\
exit status:
  0   all scenarios have passed
  1   a scenario has failed, or a page has a shell block that no scenario runs
  2   wrong usage
  {STATUS_UNFIT_MACHINE}  this machine can't carry the hosts; the message says why"""


def parse(arguments: list[str], scenarios: dict[str, Scenario]) -> argparse.Namespace:
    rows = [f"  {each.name:<18}{each.summary}" for each in scenarios.values()]
    parser = argparse.ArgumentParser(
        prog="tools/release/hosts",
        description=DESCRIPTION,
        epilog="\n".join(["scenarios:", *rows, "", STATUSES]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="SCENARIO", help="default: all")
    packages.add_option(parser)
    parser.add_argument("--check-pages", action="store_true", help="only check the shell blocks of the pages")
    parser.add_argument("--check", action="store_true", help="only check the pages and the machine")
    options = parser.parse_intermixed_args(arguments)
    for name in options.names:
        if name not in scenarios:
            parser.error(f"{name} is not a scenario; the scenarios are: {' '.join(scenarios)}")
    return options


def passes(scenario: Scenario, root: Path, files: list[Path]) -> bool:
    log_path = CACHE / "logs" / f"{scenario.name}.log"
    log_path.parent.mkdir(exist_ok=True)
    started = time.monotonic()
    print(f"{scenario.name:<18}", end="", flush=True)
    try:
        with log_path.open("w") as log, open_lab(root, files, log) as lab:
            try:
                scenario.run(lab)
            except Failure:
                lab.log_journals()
                raise
    except Failure as failure:
        print(f"FAILED; the log is {log_path}\n{textwrap.indent(str(failure), '    ')}", flush=True)
        return False
    print(f"passed in {time.monotonic() - started:.0f} s", flush=True)
    return True


def check_programs(chosen: list[Scenario]) -> None:
    for program in {program for each in chosen for program in each.programs}:
        if shutil.which(program) is None:
            names = " ".join(each.name for each in chosen if program in each.programs)
            raise UnfitMachine(f"these scenarios need {program} on the PATH, and the others run without it: {names}")


def run(options: argparse.Namespace, scenarios: dict[str, Scenario]) -> None:
    check_coverage()
    check_same_configuration()
    if options.check_pages:
        return
    chosen = [scenarios[name] for name in options.names or scenarios]
    machine.check()
    check_programs(chosen)
    if options.check:
        return
    files = packages.find(options.packages or packages.build())
    with debian_root() as root:
        failed = [each.name for each in chosen if not passes(each, root, files)]
    if failed:
        raise Failure(f"these scenarios have failed: {' '.join(failed)}")


@contextmanager
def only_run_in(folder: Path) -> Iterator[None]:
    """Refuses a second run, which would replace the files of the first."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure(f"another run uses {folder}") from None
        yield


def exit_status_of(check: Callable[[], int | None]) -> int:
    """Runs a check, and prints why it has ended early. SIGTERM unwinds it as Ctrl-C does."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return check() or 0
    except UnfitMachine as reason:
        print(reason, file=sys.stderr)
        return STATUS_UNFIT_MACHINE
    except Failure as failure:
        print(failure, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130


def main(arguments: list[str]) -> int:
    scenarios = load_all()
    options = parse(arguments, scenarios)
    # Users other than root must be able to read the hosts' files.
    os.umask(0o022)
    return exit_status_of(lambda: run(options, scenarios))
