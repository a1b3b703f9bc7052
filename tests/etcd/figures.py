"""Writes the table for a cut-off member into the page of figures."""

import datetime
import statistics
from collections.abc import Callable, Sequence
from pathlib import Path

from cut_off import NOTICE_S, WRITES, Outcome, Role

PAGE = Path(__file__).resolve().parents[2] / "bench/README.md"
BEGIN = "<!-- begin cut-off -->"
END = "<!-- end cut-off -->"

Rounds = dict[Role, list[Outcome]]


def spread(figures: Sequence[float], digits: int = 0) -> str:
    """The median, and the range if the rounds differ."""
    median, least, most = (f"{figure(figures):.{digits}f}" for figure in (statistics.median, min, max))
    return median if least == most else f"{median} ({least}-{most})"


COLUMNS: dict[str, Callable[[list[Outcome]], str]] = {
    f"failed writes of {WRITES}": lambda rounds: spread([len(outcome.failed()) for outcome in rounds]),
    f"of these, sent after {NOTICE_S} s": lambda rounds: spread([len(outcome.failed_late()) for outcome in rounds]),
    f"slowest write after {NOTICE_S} s, s": lambda rounds: spread([outcome.slowest_late_s() for outcome in rounds], 1),
    "applied twice, all rounds": lambda rounds: str(sum(outcome.applied_twice for outcome in rounds)),
    "elections lost": lambda rounds: f"{sum(outcome.has_lost_election for outcome in rounds)} of {len(rounds)}",
}


def table(systems: dict[str, Rounds]) -> str:
    header = ["cut off", "system", *COLUMNS]
    rows = [
        [role.value, system, *(cell(rounds[role]) for cell in COLUMNS.values())]
        for role in Role
        for system, rounds in systems.items()
    ]
    lines = [f"| {' | '.join(cells)} |" for cells in [header, *rows]]
    return "\n".join([lines[0], "|" + "---|" * len(header), *lines[1:]])


def write_page(systems: dict[str, Rounds], versions: Sequence[str]) -> None:
    before, rest = PAGE.read_text().split(BEGIN)
    _, after = rest.split(END)
    origin = f"This section was measured on {datetime.date.today()}, with {', '.join(versions)}."
    PAGE.write_text(f"{before}{BEGIN}\n\n{table(systems)}\n\n{origin}\n\n{END}{after}")
