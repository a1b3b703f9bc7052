"""Talks to the monitor of a running qemu."""

import json
import socket
from pathlib import Path

from .hosts import Failure


def monitor(path: Path, command: str, timeout_s: float) -> None:
    """Runs a command that prints only errors. `path` is the socket of qemu's option -qmp."""
    requests = [
        {"execute": "qmp_capabilities"},
        {"execute": "human-monitor-command", "arguments": {"command-line": command}, "id": "command"},
    ]
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(str(path))
        connection.sendall("".join(map(json.dumps, requests)).encode())
        answers = map(json.loads, connection.makefile())
        answer = next((answer for answer in answers if answer.get("id") == "command"), None)
    if answer is None or answer.get("return") != "":
        raise Failure(f"qemu has refused `{command}`: {answer}")
