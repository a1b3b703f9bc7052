"""The manual's examples in Python and Go pass the linters, and print the output that the page `clients` shows.

`tools/release/clients manual` runs this file. The tests take the commands from the page. They replace only the
addresses, and the folders into which `tools/release/clients` has installed the clients.
"""

import os
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

import pytest

from processes import Site, program
from stores import Raftkv, Store, Stores, Transport

REPOSITORY = Path(__file__).parents[2]
MANUAL = REPOSITORY / "src/manual"


class Section:
    def __init__(self, heading: str) -> None:
        sections = (MANUAL / "clients.md").read_text().split("\n## ")
        [self.text] = [section for section in sections if section.startswith(heading)]

    def block(self, language: str, word: str = "") -> str:
        """The only block in this language that contains `word`."""
        blocks: list[str] = re.findall(rf"^```{language}\n(.*?)^```$", self.text, re.MULTILINE | re.DOTALL)
        [block] = [block for block in blocks if word in block]
        return block


@dataclass
class Example:
    """A section, and the folder in which its program is ready to run."""

    section: Section
    folder: Path

    def check_output(self, store: Store, setup: str = "") -> None:
        """Runs the shell commands `setup`, and then the section's command."""
        command, output = self.section.block("console").removeprefix("$ ").split("\n", 1)
        for node in store.nodes:
            command = re.sub(rf"127\.0\.0\.1:500{node.number}\b", node.peer_address, command)
            command = re.sub(rf"127\.0\.0\.1:800{node.number}\b", node.address, command)
        for file in self.folder.iterdir():
            (store.site.folder / file.name).symlink_to(file)
        assert store.site.run(["sh", "-ec", f"{setup}\nexec {command}"]) == output


@pytest.fixture(scope="module")
def workshop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as cleanup:
        yield Site(tmp_path_factory.mktemp("programs"), cleanup)


def prepare_python(site: Site, folder: Path) -> Section:
    section = Section("A program in Python")
    source = folder / "tickets.py"
    source.write_text((MANUAL / "examples/tickets.py").read_text())
    assert f"redis=={version('redis')}\n" in section.block("sh", "pip install")
    (folder / "venv").symlink_to(sys.prefix)
    ruff = [sys.executable, "-m", "ruff", "--config", str(REPOSITORY / "tools/.ruff.toml")]
    site.run([*ruff, "check", source])
    site.run([*ruff, "format", "--diff", source])
    site.run([sys.executable, "-m", "mypy", "--strict", source])
    return section


def prepare_go(site: Site, folder: Path) -> Section:
    section = Section("A program in Go")
    source = folder / "src/tickets/main.go"
    source.parent.mkdir(parents=True)
    source.write_text((MANUAL / "examples/tickets.go").read_text())
    assert site.run([program("gofmt"), "-d", source]) == ""
    build = section.block("sh", "go build").replace("/usr/share/gocode", "$GOPATH")
    variables = {name: os.environ[name] for name in ["GOPATH", "GOCACHE"]}
    for command in [build, build.replace("go build", "go vet")]:
        # The first build compiles Go's standard library and gRPC, and can outlast the usual deadline.
        process = site.start("go", ["sh", "-ec", f'cd "$0"\n{command}', folder], **variables)
        assert process.child.wait() == 0, process.output()
    return section


@pytest.fixture(scope="module", params=["python", "go"])
def example(request: pytest.FixtureRequest, workshop: Site) -> Example:
    folder = workshop.new_path(request.param)
    folder.mkdir()
    prepare = {"python": prepare_python, "go": prepare_go}[request.param]
    return Example(prepare(workshop, folder), folder)


def test_the_program_prints_the_output_of_its_page(example: Example, raftkv: Raftkv) -> None:
    example.check_output(raftkv)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_the_program_outlasts_the_failure_of_the_leader(
    example: Example, raftkv: Raftkv, fault: signal.Signals
) -> None:
    # The programs try the first address first.
    raftkv.transfer_to(raftkv.nodes[0])
    raftkv.leader().process.child.send_signal(fault)
    example.check_output(raftkv)


@pytest.mark.parametrize("login", ["certificate", "token"])
def test_the_program_works_with_tls_and_a_login(example: Example, stores: Stores, login: str) -> None:
    store = stores.tested(transport=Transport.TLS)
    site = store.site
    (site.folder / "certs").symlink_to(store.certificates_folder)

    def as_root(commands: str) -> str:
        function = 'raftkv() { "$0" "$@" --certs certs/root --timeout-ms 60000; }'
        script = ["sh", "-ec", f"{function}\n{commands}", str(store.raftkv)]
        return site.run(script, RAFTKV_SERVERS=store.nodes[0].peer_address)

    site.run([store.raftkv, "certs", "add-user", "certs", "root"])
    as_root("raftkv user add root --role root --no-password; raftkv auth enable")
    section = Section("Run the examples with TLS and a login")
    # The page production has these commands.
    site.run([store.raftkv, "certs", "add-user", "certs", "shop"])
    as_root("raftkv user add shop --home shop/ --role home --role scripts --no-password")
    setup = section.block("sh", "export")
    if login == "token":
        token = as_root("raftkv user token add shop tickets").strip()
        setup = f"export RAFTKV_CERTS=certs/client RAFTKV_USER=shop RAFTKV_PASSWORD={token}"
    example.check_output(store, setup=setup)
    assert as_root("raftkv get shop/tickets/stock") == "9\n"
