"""Reads the arguments, and starts the tool again in the namespaces of the guest."""

import argparse
import os
import subprocess
import sys
from pathlib import Path

from ..hosts import REPOSITORY, packages
from ..hosts.command import STATUS_UNFIT_MACHINE, exit_status_of, only_run_in
from . import WORK
from .lab import make_network, mount_folders, running_registry
from .packages import publish_packages
from .root import NEW_NAMESPACES, check_machine, provide_root
from .runner import FAILURE_SNAPSHOT, open_shell, run_stages, unfinished_stages
from .stages import ALL, STAGES, children_of

# Only the second start has this variable. It names the folder of the packages.
PACKAGES_VARIABLE = "RAFTKV_KUBELET_PACKAGES"

DESCRIPTION = """\
Runs the commands of the manual's steps for Kubernetes under a real kubelet, and checks their results. qemu
emulates one machine with Debian 13, containerd and cgroup v2. It needs no KVM, and has no route to any other network.

The tool needs root on Debian, micromamba, 8 GB of memory, and 20 GB in target/kubelet. The first run installs
debootstrap. All stages together take more than an hour of one core.

Each stage starts from a snapshot of its parent. Without names, the tool runs each stage that has not yet passed with
these packages. A named stage always runs, but its parent only if that has no snapshot."""

STATUSES = f"""\
exit status:
  0   all stages have passed
  1   a stage has failed
  2   wrong usage
  {STATUS_UNFIT_MACHINE}  this machine can't carry the guest; the message says why"""


def parse(arguments: list[str]) -> argparse.Namespace:
    rows = [f"  {stage.name:<17}{stage.parent or '':<11}{stage.summary}" for stage in ALL]
    parser = argparse.ArgumentParser(
        prog="tools/release/kubelet",
        description=DESCRIPTION,
        epilog="\n".join(["stages, and their parents:", *rows, "", STATUSES]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="STAGE")
    packages.add_option(parser)
    parser.add_argument(
        "--shell",
        choices=[*filter(children_of, STAGES), FAILURE_SNAPSHOT],
        metavar="SNAPSHOT",
        help=f"open a shell beside the guest, as a parent has left it; {FAILURE_SNAPSHOT}: as at the last failure",
    )
    options = parser.parse_intermixed_args(arguments)
    for name in options.names:
        if name not in STAGES:
            parser.error(f"{name} is not a stage; the stages are: {' '.join(STAGES)}")
    if options.shell and options.names:
        parser.error("--shell runs no stages")
    return options


def run_in_namespaces(options: argparse.Namespace, arguments: list[str]) -> int:
    """All mounts, devices and processes end with these namespaces."""
    check_machine()
    with only_run_in(WORK):
        folder = options.packages or packages.build()
        provide_root()
        command = [*NEW_NAMESPACES, sys.executable, str(REPOSITORY / "tools/release/kubelet"), *arguments]
        return subprocess.run(command, env=os.environ | {PACKAGES_VARIABLE: str(folder)}, check=False).returncode


def run_guest(options: argparse.Namespace) -> None:
    mount_folders(Path(os.environ[PACKAGES_VARIABLE]))
    make_network()
    with running_registry():
        publish_packages()
        if options.shell:
            open_shell(options.shell)
        else:
            run_stages(options.names or unfinished_stages())


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    # Users other than root must be able to read the guest's files.
    os.umask(0o022)
    if os.getpid() != 1 or PACKAGES_VARIABLE not in os.environ:
        return exit_status_of(lambda: run_in_namespaces(options, arguments))
    return exit_status_of(lambda: run_guest(options))
