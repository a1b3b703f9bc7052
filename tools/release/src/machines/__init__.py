"""Runs the packaged program on machines that qemu emulates, each with its own kernel, and cuts their power.

| file | job |
|---|---|
| command.py | reads the arguments, runs the trials, and reports |
| images.py, make-root.sh, init | make the files from which the guests boot |
| lab.py | gives one trial its guests, disks and switch, and removes them afterwards |
| guest.py | runs qemu, and commands in the guest |
| disk.py | a disk that drops and tears unflushed writes |
| volume.py | a file system on such a disk |
| switch.py | the network between the guests |
| node.py | runs a node in a guest, and talks to it |
| ledger.py | writes to a node, and checks the values afterwards |
| cuts.py | places power cuts inside an operation |
| cluster.py | three guests with one node each |
| trials/ | the trials; its `__init__.py` lists them |
"""

from pathlib import Path

from ..hosts import REPOSITORY

SCRIPTS = Path(__file__).resolve().parent
CACHE = REPOSITORY / "target" / "machines"
MIB = 1 << 20


class Violation(Exception):
    """raftkv has broken a promise. Any other exception may be a fault of the trial, or of a starved guest."""
