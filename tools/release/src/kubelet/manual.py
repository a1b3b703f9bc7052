"""Takes commands and YAML from the manual, and fills in the test's registry and image."""

import re

from ..hosts.manual import Block, yaml_in
from . import REGISTRY
from .packages import image, version


def fill_in(code: str) -> str:
    code = code.replace("REGISTRY/raftkv:VERSION", f"{image()}-next")
    code = code.replace("OLD_VERSION", version())
    code = re.sub(r"REGISTRY/raftkv:[\d.]+", image(), code)
    return code.replace("REGISTRY", REGISTRY)


def commands_of(block: Block) -> str:
    return fill_in(block.find().text)


def yaml_of(page: str, phrase: str) -> str:
    return fill_in(yaml_in(page, phrase))
