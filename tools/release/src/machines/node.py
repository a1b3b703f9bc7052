"""Runs a node in a guest, with the package's configuration file, and talks to it in the line protocol."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socket import socket

from src.processes import DEADLINE_S, HOST, ServerError

from ..memory.cluster import read_metric
from . import Violation
from .guest import GUEST_ADDRESS, HTTP_PORT, NODE_PORTS, Guest, GuestProcess

# A thread that spins would starve the other guests.
OPTIONS = "--config /usr/local/share/raftkv/raftkv.toml --spin-us 0 --segment-mib 4"
# For nodes with peers. A starved guest must cause no election.
LONG_TIMEOUTS = "--heartbeat-ms 200 --election-timeout-min-ms 2000 --election-timeout-max-ms 3000"
# The second form is that of a node that runs as etcd.
PROBLEM = re.compile(r' (WARN|ERROR) |"level":"(warn|error)"')
# The trials' own settings and faults cause these warnings. Any other one may report damage.
EXPECTED_WARNINGS = (
    "without TLS",
    "forms a cluster of its own",
    "the options name no peers",
    "looks like an unfinished write",
    "no leader for",
    "is no member of the cluster",
    "disk is stalled",
    # A peer whose disk has lost its power.
    "the disk of node",
    "for which every node has memory",
)


def check_process(process: GuestProcess) -> None:
    """A power cut may leave an unfinished write, but no damage."""
    name = process.guest.name
    problems = [line for line in process.output() if PROBLEM.search(line)]
    if unexpected := [line for line in problems if not any(phrase in line for phrase in EXPECTED_WARNINGS)]:
        raise Violation(f"a node on {name} reports a problem:\n" + "\n".join(unexpected))
    if process.has_ended():
        if process.status is None:
            raise ServerError(f"{name} has ended")
        raise Violation(
            f"a node on {name} has ended with status {process.status}:\n" + "\n".join(process.output()[-5:])
        )


class Connection:
    def __init__(self, link: socket) -> None:
        self.link = link
        self.replies = link.makefile(errors="replace")

    def send(self, line: str) -> None:
        self.link.sendall(f"{line}\n".encode())

    def receive(self) -> str:
        line = self.replies.readline()
        if not line.endswith("\n"):
            raise ConnectionError("the node has closed the connection")
        return line[:-1]

    def ask(self, line: str) -> str:
        self.send(line)
        return self.receive()


class Node:
    def __init__(self, guest: Guest, options: str, port: int = NODE_PORTS[0], host: str = GUEST_ADDRESS) -> None:
        self.guest = guest
        self.port = port
        self.command = f"raftkv node {OPTIONS} --listen 0.0.0.0:{port} --advertise {host}:{port} {options}"

    def start(self, launcher: str = "exec") -> None:
        """`launcher` is the part of the script before the program."""
        self.process = GuestProcess(self.guest, f"{launcher} {self.command}")

    def kill(self) -> None:
        self.process.stop("KILL")

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        with self.guest.connect(self.port) as link:
            connection = Connection(link)
            with connection.replies:
                yield connection

    def ask(self, line: str) -> str:
        """Returns an error also if the node does not listen."""
        with suppress(ConnectionError), self.connect() as connection:
            return connection.ask(line)
        return "ERR no connection"

    def status(self) -> dict[str, str]:
        with suppress(ConnectionError), self.connect() as connection:
            connection.send("STATUS")
            return {
                name: value for name, _, value in (line.partition(": ") for line in iter(connection.receive, "END"))
            }
        return {}

    def client_command(self, words: str) -> str:
        return f"raftkv {words} --server {HOST}:{self.port} --timeout-ms {DEADLINE_S * 1000 // 2}"

    def metric(self, name: str) -> float:
        return read_metric(self.guest.ports[HTTP_PORT], name)

    def has_logged(self, phrase: str) -> bool:
        return self.process.has_printed(phrase)

    def serves(self) -> bool:
        return not self.ask("GET any").startswith("ERR")

    def check_health(self) -> None:
        check_process(self.process)

    def await_service(self) -> None:
        def serves() -> bool:
            self.check_health()
            return self.serves()

        self.guest.processes.wait(f"a node on {self.guest.name} serves", serves)
        self.check_health()

    def scrub(self) -> None:
        """Checks the files of all members."""
        is_sound, report = self.guest.attempt(self.client_command("scrub"))
        if not is_sound:
            has_found_damage = "damage" in report.replace("no damage", "")
            raise (Violation if has_found_damage else ServerError)(f"the scrub has failed:\n{report}")
