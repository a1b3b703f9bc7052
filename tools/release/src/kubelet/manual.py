"""Takes commands and YAML from the manual, and fills in the test's registry and image."""

import re
import textwrap

from ..hosts import REPOSITORY, Failure
from ..hosts.manual import PART, Block
from . import REGISTRY
from .packages import image


def fill_in(code: str) -> str:
    code = code.replace("REGISTRY/raftkv:VERSION", f"{image()}-next")
    code = re.sub(r"REGISTRY/raftkv:[\d.]+", image(), code)
    return code.replace("REGISTRY", REGISTRY)


def commands_of(block: Block) -> str:
    return fill_in(block.find().text)


def yaml_of(page: str, phrase: str) -> str:
    parts = PART.finditer((REPOSITORY / f"src/manual/{page}.md").read_text())
    found = [part["code"] for part in parts if part["language"] == "yaml" and phrase in part["code"]]
    if len(found) != 1:
        raise Failure(f"{page}.md has {len(found)} blocks of YAML with {phrase!r}, instead of one")
    return fill_in(textwrap.dedent(found[0]))
