"""Reads the shell blocks and the example files of the manual, and compares outputs with those that it shows."""

import re
import textwrap
from dataclasses import dataclass

from . import REPOSITORY, Failure

# A fenced block of any language, or a heading. A comment within a block so never counts as a heading.
PART = re.compile(r"^ *```(?P<language>\w*)\n(?P<code>.*?)^ *```$|^#+ (?P<heading>[^\n]*)", re.MULTILINE | re.DOTALL)
SHELL_LANGUAGES = ("sh", "bash", "shell", "console")
# A number, or a duration in Go's format.
NUMBER = re.compile(r"\d+(\.\d+)?([µm]?s\b)?")


@dataclass(frozen=True)
class Code:
    """A shell block as it stands in a page."""

    page: str
    heading: str
    text: str

    def __str__(self) -> str:
        return f'{self.page}.md, "{self.heading}": {self.text.splitlines()[0]}'


@dataclass(frozen=True)
class Block:
    """The address of a shell block. If the section has several blocks, `phrase` must occur in only one of them."""

    page: str
    heading: str
    phrase: str = ""

    def __str__(self) -> str:
        return f'{self.page}.md, "{self.heading}"' + (f", with {self.phrase!r}" if self.phrase else "")

    def find(self) -> Code:
        found = [code for code in blocks_of(self.page) if code.heading == self.heading and self.phrase in code.text]
        if len(found) != 1:
            raise Failure(f"{self} matches {len(found)} shell blocks instead of one")
        return found[0]


def blocks_of(page: str) -> list[Code]:
    blocks = []
    heading = ""
    for part in PART.finditer((REPOSITORY / "src" / "manual" / f"{page}.md").read_text()):
        if part["heading"]:
            heading = part["heading"]
        elif part["language"] in SHELL_LANGUAGES:
            blocks.append(Code(page, heading, textwrap.dedent(part["code"])))
    return blocks


def example(name: str) -> str:
    """Returns the file that `raftkv manual NAME` prints."""
    return (REPOSITORY / "src" / "manual" / "examples" / name).read_text()


def code_of(name: str, replacements: dict[str, str] | None = None) -> str:
    """Returns an example without its opening comment, which may quote the code. Each replacement must match."""
    code = re.sub(r"\A(#.*\n)+", "", example(name))
    for old, new in (replacements or {}).items():
        if old not in code:
            raise Failure(f"{name} no longer contains {old!r}")
        code = code.replace(old, new)
    return code


def script_of(name: str, replacements: dict[str, str] | None = None) -> str:
    """Returns a command that runs an example script, after the changes that a reader makes in it."""
    return f"sh <<'END'\n{code_of(name, replacements)}END\n"


def yaml_in(page: str, phrase: str) -> str:
    return file_in(page, "yaml", phrase)


def file_in(page: str, language: str, phrase: str) -> str:
    """Returns the page's only block of this language with the phrase."""
    parts = PART.finditer((REPOSITORY / "src" / "manual" / f"{page}.md").read_text())
    found = [part["code"] for part in parts if part["language"] == language and phrase in part["code"]]
    if len(found) != 1:
        raise Failure(f"{page}.md has {len(found)} blocks of {language} with {phrase!r}, instead of one")
    return textwrap.dedent(found[0])


def check_same_configuration() -> None:
    """The page on-call repeats the nodes' configuration, so that nobody has to change pages during an incident."""
    original = Block("production", "2. Start the nodes", "raftkv.toml")
    copy = Block("on-call", "Prepare a new machine", "raftkv.toml")

    def configuration(block: Block) -> str:
        text = block.find().text.replace("$host", "10.0.0.$id")
        return text[text.index("<<END\n") : text.index("\nEND\n")]

    if configuration(original) != configuration(copy):
        raise Failure(f"these blocks must write the same configuration:\n  {original}\n  {copy}")


def split_after(script: str, phrase: str) -> tuple[str, str]:
    """Splits a script after the first line with the phrase, where the reader must wait or turn to another host."""
    if phrase not in script:
        raise Failure(f"this block no longer contains {phrase!r}:\n{script}")
    end = script.index("\n", script.index(phrase)) + 1
    return script[:end], script[end:]


def steps_of(session: str) -> list[tuple[str, list[str]]]:
    """Returns each command of a `console` block, with the lines that it prints."""
    steps: list[tuple[str, list[str]]] = []
    for line in session.splitlines():
        if line.startswith(("$ ", "# ")):
            steps.append((line[2:], []))
        elif line not in ("", "..."):
            steps[-1][1].append(line)
    return steps


def shows(shown: list[str], output: str) -> bool:
    """Whether the output has the shown lines in their order. Numbers may differ, and other lines may lie between."""
    remaining = (NUMBER.sub("0", line) for line in output.splitlines())
    return all(NUMBER.sub("0", line) in remaining for line in shown)
