"""Opens the data directories in tests/golden, which releases for x86 have written, with both programs."""

from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import Command, Failure, expect, run, temporary_cluster

GOLDEN = Path("tests/golden")


def expand(golden: Path, directory: Path) -> None:
    """tests/cluster/formats.rs describes the form of the file."""
    for part in golden.read_text().split("file ")[1:]:
        head, *rows = part.splitlines()
        name, length = head.split()
        content = bytearray(int(length))
        for row in rows:
            offset, digits = row.split()
            start = int(offset, 16)
            content[start : start + len(digits) // 2] = bytes.fromhex(digits)
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def check_golden_directories(arm64: Command, x86: Command) -> None:
    """Both programs check each byte of each directory, and must report the same."""
    goldens = sorted([*GOLDEN.glob("format-*/node*.txt"), *GOLDEN.glob("format-*/directory.txt")])
    if not goldens:
        raise Failure(f"{GOLDEN} has no data directories")
    for golden in goldens:
        with TemporaryDirectory(prefix="raftkv-arm64-") as directory:
            expand(golden, Path(directory))
            for options in (["--json"], ["--entries", "--show-data"]):
                command = ["inspect", directory, *options]
                expect(str(golden), run([*arm64, *command]), run([*x86, *command]))


def keys_of_golden_cluster(folder: Path, program: Command) -> str:
    """The folder has the directories of two of three nodes."""
    with temporary_cluster(program) as cluster:
        for node in (1, 3):
            expand(folder / f"node{node}.txt", cluster.data_directory(node))
            cluster.start(node, program)
        cluster.await_leader()
        return cluster.ask("client", "--json", input_text="SCAN\n")


def check_golden_clusters(arm64: Command, x86: Command) -> None:
    """Nodes start on the oldest and on the newest format that has the directories of a cluster."""
    folders = [path.parent for path in GOLDEN.glob("format-*/node1.txt")]
    folders.sort(key=lambda folder: int(folder.name.removeprefix("format-")))
    for folder in (folders[0], folders[-1]):
        expected = keys_of_golden_cluster(folder, x86)
        if '"mod_revision"' not in expected:
            raise Failure(f"{folder} has no keys: {expected}")
        expect(str(folder), keys_of_golden_cluster(folder, arm64), expected)
