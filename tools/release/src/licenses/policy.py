"""Reads policy.toml, and decides whether a licence is fit for the packages."""

import re
import tomllib
from dataclasses import dataclass

from .common import LICENSES

POLICY = LICENSES / "policy.toml"


@dataclass(frozen=True)
class Vendored:
    """Foreign code or data inside a crate. policy.toml explains the fields."""

    name: str
    crate: str
    license: str
    source: str
    version_file: str
    version_pattern: str
    texts: list[str]
    compiled_by: str | None = None


@dataclass(frozen=True)
class Policy:
    accepted: list[str]
    further_texts: dict[str, list[str]]
    vendored: list[Vendored]

    def accepts(self, expression: str) -> bool:
        names = set(re.findall(r"[^\s()]+", expression)) - {"AND", "OR", "WITH"}
        return expression in self.accepted or (bool(names) and names.issubset(self.accepted))


def read_policy() -> Policy:
    table = tomllib.loads(POLICY.read_text(encoding="utf-8"))
    return Policy(table["accepted"], table["further_texts"], [Vendored(**entry) for entry in table["vendored"]])
