"""The paths, the error and the calls of other programs that all modules share."""

import os
import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[4]
LICENSES = ROOT / "tools/packaging/licenses"
TEXTS = LICENSES / "libraries.txt"
COMPONENTS = LICENSES / "libraries.json"
TOOLS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "licenses"

Json = dict[str, Any]


class Refusal(Exception):
    """The message says what is wrong, and how to repair it."""


def output_of(*command: str | Path, input_text: str = "", folder: Path = ROOT) -> str:
    """Runs a program, by default in the root of the repository."""
    try:
        result = subprocess.run(command, cwd=folder, input=input_text, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise Refusal(f"the program {command[0]} is missing") from None
    if result.returncode != 0:
        raise Refusal(f"{command[0]} failed:\n{result.stderr.strip()}")
    return result.stdout
