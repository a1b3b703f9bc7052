"""Runs qemu, and commands in its guest. The guest has no route out: qemu only forwards ports of 127.0.0.1 to it."""

import re
import shlex
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from signal import SIGSTOP

from src.processes import DEADLINE_S, HOST, Processes, ServerError

from ..qemu import monitor
from .images import DEBIAN, ROOT, unpacked

# The address to which qemu forwards the ports.
GUEST_ADDRESS = "10.0.2.15"
SHELL_PORT = 23
NODE_PORTS = (5001, 5002)
HTTP_PORT = 8001
BOOT_PROBE_S = 2
EXIT_LINE = re.compile(r"@exit (\d+)")


def kernel_arguments() -> str:
    # A guest reads this machine's time stamp counter. On a busy machine, it would measure the counter's rate wrongly.
    bogomips = re.findall(r"bogomips\s*: (\S+)", Path("/proc/cpuinfo").read_text())[0]
    clock = f"tsc=reliable tsc_early_khz={round(float(bogomips) * 500)} no_timer_check"
    # Each of these saves work in the emulator.
    speed = "mitigations=off cryptomgr.notests norandmaps init_on_alloc=0"
    return f"console=ttyS0 quiet panic=-1 {clock} {speed}"


def drive_options(name: str, source: str, sector_bytes: int = 512) -> list[str]:
    sectors = f"logical_block_size={sector_bytes},physical_block_size={sector_bytes}"
    return [
        *("-drive", f"if=none,id={name},format=raw,werror=report,rerror=report,{source}"),
        *("-device", f"virtio-blk-pci,drive={name},serial={name},{sectors},discard=off,write-zeroes=off"),
    ]


class Guest:
    """`NAME.log` gets its console, and the output of its long commands."""

    def __init__(self, name: str, processes: Processes, programs: Path, options: Sequence[str]) -> None:
        self.name = name
        self.processes = processes
        self.ports = {port: processes.reserve_port() for port in (SHELL_PORT, *NODE_PORTS, HTTP_PORT)}
        forwards = "".join(f",hostfwd=tcp:{HOST}:{outer}-:{inner}" for inner, outer in self.ports.items())
        self.command = unpacked(
            "usr/bin/qemu-system-x86_64",
            *("-accel", "tcg", "-nodefaults", "-no-user-config", "-no-reboot", "-display", "none"),
            *("-L", DEBIAN / "usr/share/qemu", "-L", DEBIAN / "usr/share/seabios"),
            *("-kernel", ROOT / "vmlinuz", "-initrd", ROOT / "initramfs", "-append", kernel_arguments()),
            *("-serial", "stdio", "-qmp", f"unix:{name}.qmp,server=on,wait=off"),
            *("-netdev", f"user,id=host,restrict=on,ipv6=off{forwards}"),
            *("-device", "virtio-net-pci,netdev=host,romfile="),
            *drive_options("usr", f"file={ROOT / 'usr.img'},readonly=on"),
            *drive_options("local", f"file={programs},readonly=on"),
            *options,
        )

    def power_on(self) -> None:
        self.processes.spawn(self.name, *self.command)

    def freeze(self) -> None:
        self.processes.running[self.name].send_signal(SIGSTOP)

    def power_off(self) -> None:
        self.processes.kill(self.name)

    def await_boot(self) -> None:
        def has_shell() -> bool:
            with suppress(OSError):
                return "up" in self.output_of("echo up", BOOT_PROBE_S)
            return False

        self.processes.wait(f"{self.name} boots", has_shell)

    def connect(self, port: int, timeout_s: float | None = DEADLINE_S) -> socket.socket:
        link = socket.create_connection((HOST, self.ports[port]), timeout_s)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return link

    def output_of(self, script: str, timeout_s: float | None = DEADLINE_S) -> Iterator[str]:
        """Yields the lines of a script of the shell, and then one with its exit status."""
        with self.connect(SHELL_PORT, timeout_s) as link, link.makefile(errors="replace") as output:
            link.sendall(f"(\nset -e\n{script}\n) </dev/null 2>&1; echo @exit $?; exit\n".encode())
            yield from (line.removesuffix("\n") for line in output)

    def attempt(self, script: str) -> tuple[bool, str]:
        """Returns whether the script has succeeded, and its output."""
        output, _, status = "\n".join(self.output_of(script)).rpartition("@exit ")
        return status == "0", output.strip()

    def run(self, script: str) -> str:
        has_succeeded, output = self.attempt(script)
        if not has_succeeded:
            raise ServerError(f"this script has failed on {self.name}: {script}\n{output}")
        return output

    def log(self, line: str) -> None:
        with (self.processes.folder / f"{self.name}.log").open("a") as log:
            print(line, file=log)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """The guest's clocks stand still meanwhile, as during a migration."""
        self.monitor("stop")
        yield
        self.monitor("cont")

    def monitor(self, command: str) -> None:
        monitor(self.processes.folder / f"{self.name}.qmp", command, DEADLINE_S)


class GuestProcess:
    """A long command in a guest. Its output arrives at once, and so survives a power cut."""

    def __init__(self, guest: Guest, script: str) -> None:
        """The `script` must end with `exec`, so that signals reach the program."""
        self.guest = guest
        self.lines: list[str] = []
        # None while the program runs, and after the end of its guest.
        self.status: int | None = None
        guest.log(f"$ {script}")
        quoted = shlex.quote(f"echo $$\n{script}")
        output = guest.output_of(f"sh -ec {quoted}", timeout_s=None)
        self.reader = threading.Thread(target=self.read, args=[output], daemon=True)
        self.reader.start()
        guest.processes.wait("a process starts", lambda: bool(self.lines) or self.has_ended())

    def read(self, output: Iterator[str]) -> None:
        with suppress(OSError):
            for line in output:
                self.guest.log(line)
                if ending := EXIT_LINE.fullmatch(line):
                    self.status = int(ending[1])
                else:
                    self.lines.append(line)

    def output(self) -> list[str]:
        """The first line is the id of the process."""
        return self.lines[1:]

    def has_printed(self, phrase: str) -> bool:
        return any(phrase in line for line in self.output())

    def has_ended(self) -> bool:
        return not self.reader.is_alive()

    def wait(self, timeout_s: float = DEADLINE_S) -> int | None:
        self.reader.join(timeout_s)
        if not self.has_ended():
            raise ServerError(f"not within {timeout_s} s: the end of a process on {self.guest.name}")
        return self.status

    def signal(self, name: str) -> None:
        if not self.has_ended():
            # The process may end by itself meanwhile.
            self.guest.attempt(f"kill -{name} {self.lines[0]}")

    def stop(self, signal: str) -> int | None:
        self.signal(signal)
        return self.wait()
