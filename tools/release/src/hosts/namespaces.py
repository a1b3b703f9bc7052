"""Makes the namespaces around the hosts of one scenario, and starts processes in them."""

import subprocess
from pathlib import Path
from typing import TextIO

from . import SCRIPTS, Failure, machine


class Namespaces:
    def __init__(self, root: Path, folder: Path, cgroup: Path, log: TextIO) -> None:
        self.in_cgroup = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(cgroup / "cgroup.procs")]
        command = [*self.in_cgroup, "unshare", *machine.NAMESPACES, "--fork", "--kill-child"]
        command += [str(SCRIPTS / "lab.sh"), str(root), str(folder)]
        # Ctrl-C does not reach another session. So only `close` ends these processes, or the end of this program.
        self.unshare = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True
        )
        self.processes: list[subprocess.Popen[str]] = []
        self.first_pid = ""

    def await_ready(self) -> None:
        if self.unshare.stdout is None or self.unshare.stdout.readline() != b"ready\n":
            raise Failure("lab.sh has failed")
        pid = self.unshare.pid
        self.first_pid = Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()

    def start(self, command: list[str], output: TextIO | int) -> subprocess.Popen[str]:
        enter = ["nsenter", "--target", self.first_pid, "--all", "--root", "--wd"]
        clean_environment = ["/usr/bin/env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin"]
        process = subprocess.Popen(
            [*self.in_cgroup, *enter, *clean_environment, *command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            start_new_session=True,
        )
        self.processes.append(process)
        return process

    def close(self) -> None:
        """Ends the first process of the pid namespace, whereupon the kernel kills all others."""
        self.unshare.communicate()
        for process in self.processes:
            process.wait()
