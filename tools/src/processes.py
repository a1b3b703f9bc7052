"""Starts servers on loopback, waits for them, and ends them. Each tool in Python starts its nodes this way."""

import os
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

HOST = "127.0.0.1"
# The limit for each wait. It only ends a hang, so it suits a heavily loaded machine.
DEADLINE_S = 240
POLL_INTERVAL_S = 0.2


class ServerError(Exception):
    """A server has ended or refused a request, or a wait has not ended in time."""


class Processes:
    """`cleanup` kills the servers that still run. Their files go into `folder`, and the log of each is `NAME.log`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        # The user's proxies, clusters and settings must reach no program.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def reserve_port(self) -> int:
        """A bound socket keeps its port from others, also while the server is down. Only the server listens."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return int(holder.getsockname()[1])

    def spawn(self, name: str, *command: str | Path) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=self.environment
            )
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        self.running[name] = process

    def kill(self, name: str) -> None:
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def stop(self, name: str) -> int:
        """Sends SIGTERM, and returns the exit status."""
        process = self.running.pop(name)
        process.terminate()
        return process.wait(DEADLINE_S)

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        """Fails at once if a server has ended."""
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            for name, process in self.running.items():
                if process.poll() is not None:
                    log = (self.folder / f"{name}.log").read_text(errors="replace")
                    raise ServerError(f"{name} has ended:\n{log[-2000:]}")
            if time.monotonic() > deadline:
                raise ServerError(f"not within {DEADLINE_S} s: {what}")
            time.sleep(POLL_INTERVAL_S)
