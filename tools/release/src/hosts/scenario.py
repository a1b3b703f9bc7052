"""Registers the scenarios, and checks that they cover the shell blocks of the pages about deployment.

To add a scenario, put a function like this one into any file of `scenarios/`. It gets a new lab without hosts.

    CHECK = Block("production", "Install", "raftkv put")

    @scenario(CHECK)
    def first_write(lab: Lab) -> None:
        '''The line that --help shows.'''
        (host,) = lab.boot("one")
        host.run("apt install --yes ./raftkv_*.deb; ...")
        host.replay(lab.read(CHECK))
"""

import importlib
import pkgutil
from collections.abc import Callable
from dataclasses import dataclass

from . import SCRIPTS, Failure
from .lab import Lab
from .manual import Block, blocks_of

# Each shell block of these pages needs a scenario, unless it is exempt.
COVERED_PAGES = ("production", "on-call", "swap", "etcd-operations", "containers")
NEEDS_NO_HOST = "the commands need no package, and the tests in Rust cover them"
# The blocks that no scenario runs, each with the reason.
EXEMPT: dict[Block, str] = {
    Block("on-call", "Force a new cluster from a survivor"): NEEDS_NO_HOST,
    Block("etcd-operations", "Quota and compaction"): NEEDS_NO_HOST,
    Block("etcd-operations", "k0s"): "tests/interfaces/swap runs this block",
    Block("swap", "Snapshots of etcd"): NEEDS_NO_HOST,
    Block("swap", "Snapshots for etcd"): NEEDS_NO_HOST,
}

Steps = Callable[[Lab], None]


@dataclass(frozen=True)
class Scenario:
    name: str
    summary: str
    blocks: frozenset[Block]
    # The programs that the scenario needs on the machine itself.
    programs: tuple[str, ...]
    steps: Steps

    def run(self, lab: Lab) -> None:
        self.steps(lab)
        unused = self.blocks - lab.used_blocks
        if unused:
            raise Failure(f"the scenario claims blocks that it has not run: {'; '.join(map(str, unused))}")


REGISTERED: dict[str, Scenario] = {}


def scenario(*blocks: Block, programs: tuple[str, ...] = ()) -> Callable[[Steps], Steps]:
    """Registers a function as a scenario that runs these blocks."""

    def register(steps: Steps) -> Steps:
        name = steps.__name__.replace("_", "-")
        assert name not in REGISTERED, f"two scenarios have the name {name}"
        assert steps.__doc__, f"the scenario {name} lacks a summary"
        REGISTERED[name] = Scenario(name, steps.__doc__.splitlines()[0], frozenset(blocks), programs, steps)
        return steps

    return register


def load_all() -> dict[str, Scenario]:
    for module in pkgutil.iter_modules([str(SCRIPTS / "scenarios")]):
        importlib.import_module(f".scenarios.{module.name}", __package__)
    return REGISTERED


def check_coverage() -> None:
    claimed = [block for each in REGISTERED.values() for block in each.blocks]
    covered = {block.find() for block in [*claimed, *EXEMPT]}
    missed = [str(code) for page in COVERED_PAGES for code in blocks_of(page) if code not in covered]
    if missed:
        advice = "no scenario runs these shell blocks; add one, or name a reason in EXEMPT in tools/release/src/hosts/scenario.py:"
        raise Failure("\n  ".join([advice, *missed]))
