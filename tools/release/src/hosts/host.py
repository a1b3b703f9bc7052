"""Boots one host, runs commands on it through SSH, and checks their results."""

import itertools
import shlex
import subprocess
import time
from dataclasses import dataclass
from typing import Literal, TextIO

from . import Failure, manual
from .namespaces import Namespaces

# The limit for each command and each wait. It only ends a hang, so it suits a heavily loaded machine.
DEADLINE_S = 300
POLL_INTERVAL_S = 0.5
# Counts the boots of all hosts, so that no host gets the SSH connection of an earlier one with its name.
BOOT_NUMBERS = itertools.count(1)


@dataclass(frozen=True)
class Result:
    status: int
    # Standard output and standard error, without the white space around them.
    output: str


class Host:
    """Each script runs as root in root's home, in a new bash that stops at the first failing command."""

    def __init__(self, name: str, namespaces: Namespaces, log: TextIO) -> None:
        self.name = name
        self.namespaces = namespaces
        self.log = log
        # Each script gets these variables.
        self.variables: dict[str, str] = {}
        self.nspawn: subprocess.Popen[str] | None = None
        self.boot_number = 0

    def power_on(self) -> None:
        self.boot_number = next(BOOT_NUMBERS)
        self.nspawn = self.namespaces.start(["/lab/scripts/boot.sh", self.name], self.log)

    def await_boot(self) -> None:
        # A unit that keeps restarting holds the state "starting" for ever, so the boot counts as done with SSH.
        self.eventually("systemctl is-active ssh")

    def shut_down(self, verb: Literal["reboot", "poweroff"]) -> None:
        assert self.nspawn is not None, "only a running host shuts down"
        # The shutdown may cut the connection before the command has ended.
        self.attempt(f"systemctl {verb}")
        try:
            self.nspawn.wait(DEADLINE_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self.name} did not shut down within {DEADLINE_S} s") from None

    def reboot(self) -> None:
        self.shut_down("reboot")
        self.power_on()
        self.await_boot()

    def attempt(self, script: str) -> Result:
        """Runs a script that may fail."""
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        # The trap names the failing command of a longer script.
        traced = f"trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR\n{script}" if "\n" in script.strip() else script
        remote = shlex.join(["env", *variables, "bash", "-eu", "-c", traced])
        # All commands of one boot share a connection, which saves most of their processor time.
        sharing = ["-oControlMaster=auto", "-oControlPersist=yes", f"-oControlPath=/run/ssh-{self.boot_number}"]
        print(f"{time.strftime('%T')} {self.name}# {script.strip()}", file=self.log, flush=True)
        ssh = self.namespaces.start(["ssh", "-oConnectTimeout=10", *sharing, self.name, remote], subprocess.PIPE)
        try:
            output, _ = ssh.communicate(timeout=DEADLINE_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"on {self.name}, this did not end within {DEADLINE_S} s:\n{script.strip()}") from None
        print(f"{output}[status {ssh.returncode}]", file=self.log, flush=True)
        return Result(ssh.returncode, output.strip())

    def run(self, script: str, prints: str = "") -> str:
        """Runs a script that must succeed, and whose output must contain `prints`. Returns the output."""
        result = self.attempt(script)
        if result.status != 0 or prints not in result.output:
            raise self.failure(script, result, f"success with {prints!r}" if prints else "success")
        return result.output

    def run_and_keep_variables(self, script: str) -> str:
        """Like `run`. Later scripts get the `RAFTKV_` variables that this one exports, as in one terminal."""
        output = self.run(f"{script}\nenv | grep ^RAFTKV_ >exported")
        for line in self.run("cat exported").splitlines():
            name, value = line.split("=", 1)
            self.variables[name] = value
        return output

    def expect(self, script: str, output: str) -> None:
        """Runs a script that must succeed with exactly this output."""
        result = self.attempt(script)
        if result != Result(0, output):
            raise self.failure(script, result, f"success with exactly {output!r}")

    def fails(self, script: str, prints: str) -> None:
        """Runs a script that must fail, and whose output must contain `prints`."""
        result = self.attempt(script)
        if result.status == 0 or prints not in result.output:
            raise self.failure(script, result, f"a failure with {prints!r}")

    def eventually(self, script: str, prints: str = "") -> str:
        """Repeats a script until `run` would accept its result."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            result = self.attempt(script)
            if result.status == 0 and prints in result.output:
                return result.output
            if self.nspawn is None or self.nspawn.poll() is not None:
                raise Failure(f"the host {self.name} has ended")
            if time.monotonic() > deadline:
                raise self.failure(script, result, f"success with {prints!r} within {DEADLINE_S} s")
            time.sleep(POLL_INTERVAL_S)

    def replay(self, session: str) -> None:
        """Runs the commands of a `console` block. Each must succeed, and print the lines that the block shows."""
        for command, shown in manual.steps_of(session):
            result = self.attempt(command)
            if result.status != 0 or not manual.shows(shown, result.output):
                raise self.failure(command, result, f"success with the manual's lines {shown}")

    def unit_property(self, unit: str, name: str) -> str:
        return self.run(f"systemctl show --value --property {name} {unit}")

    def expect_program(self, unit: str, program: str) -> None:
        """Checks which program a running unit has."""
        self.expect(f"readlink /proc/{self.unit_property(unit, 'MainPID')}/exe", program)

    def failure(self, script: str, result: Result, expected: str) -> Failure:
        last_lines = "\n".join(result.output.splitlines()[-30:])
        return Failure(
            f"on {self.name}:\n{script.strip()}\nexpected {expected}, but got status {result.status} and:\n{last_lines}"
        )
