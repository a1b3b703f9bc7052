"""Copies the documents into a folder for mdBook, and writes the sidebar. The repository's files stay unchanged.

| file in the repository              | place in the book                                                |
|-------------------------------------|------------------------------------------------------------------|
| README.md                           | index.md                                                         |
| src/manual/NAME                     | NAME                                                             |
| tools/src/site/reference.md         | reference.md, in the place of the manual's short page            |
| src/manual/examples/NAME            | examples/NAME.md, a page that shows the program                  |
| another linked document or image    | repository/PATH                                                  |
| another linked file or folder       | none; the link leads to the repository, or keeps only its text   |
"""

import posixpath
import re
import shutil
from pathlib import Path, PurePosixPath
from urllib.parse import urlsplit

MANUAL = "src/manual/"
EXAMPLES = "src/manual/examples/"
# A test of the repository generates the full reference from the help. Its links start at the manual's folder.
REPLACEMENTS = {"src/manual/reference.md": "tools/src/site/reference.md"}
IMAGE_SUFFIXES = (".png", ".svg", ".jpg")
CODE = r"(?P<ticks>`+).*?(?<!`)(?P=ticks)(?!`)"
# These patterns also match code spans and blocks, so that a search skips the links and tags inside them.
CODE_OR_LINK = re.compile(rf"{CODE}|\[(?P<text>(?:`[^`]*`|[^][`])*)\]\((?P<target>[^)\s]+)\)", re.DOTALL)
CODE_OR_TAG = re.compile(rf"{CODE}|(?<!\\)(?P<tag><(?!br>)[A-Za-z][\w -]*>)", re.DOTALL)
TABLE_ROW = re.compile(r"^\| .* \|$", re.MULTILINE)
CODE_SPAN = re.compile(r"`([^`]+)`")


class SiteError(Exception):
    """The site can't be built, or has failed a check."""


def read_groups(source: str) -> dict[str, list[str]]:
    """Returns the files of each group's pages, from the call of `groups!` in the manual's lib.rs."""
    call = re.search(r"^groups! \{$(.*?)^\}", re.sub(r"//.*", "", source), re.DOTALL | re.MULTILINE)
    if not call:
        raise SiteError(f"{MANUAL}lib.rs has no call of groups!")
    groups = {}
    for group, pages in re.findall(r'"([^"]+)":([^;]*);', call[1]):
        names = [name or module for module, name in re.findall(r'(\w+)(?:\s*=\s*"([^"]+)")?', pages)]
        groups[group] = [f"{MANUAL}{name}.md" for name in names]
    return groups


def keep_options_whole(code: re.Match[str]) -> str:
    """A browser breaks a narrow cell's line at each hyphen, and `--` before a break looks like an argument."""
    if " -" not in code[1]:
        return code[0]
    # Markdown would read the punctuation between the tags as its own.
    escaped = re.sub(r"[^A-Za-z0-9 ]", lambda sign: f"&#{ord(sign[0])};", code[1].replace("\\|", "|"))
    return "<code>" + " ".join(f'<span class="word">{word}</span>' for word in escaped.split(" ")) + "</code>"


def place_in_book(file: str) -> str | None:
    if file == "README.md":
        return "index.md"
    if file.startswith(EXAMPLES):
        return file.removeprefix(MANUAL) + ".md"
    if not file.endswith((".md", *IMAGE_SUFFIXES)):
        return None
    if file.startswith(MANUAL):
        return file.removeprefix(MANUAL)
    # The upload to GitHub Pages leaves out hidden folders, such as .github.
    return "repository/" + file.removeprefix(".")


class Book:
    """`files_url` is the address of the repository's files on the web, if the repository has one."""

    def __init__(self, root: Path, files_url: str | None) -> None:
        self.root = root
        self.files_url = files_url
        self.groups = read_groups((root / MANUAL / "lib.rs").read_text())
        self.listed_pages = ["README.md", *(page for pages in self.groups.values() for page in pages)]
        # This list grows while `write` follows the links.
        self.files = list(self.listed_pages)
        self.dropped_links = 0

    def write(self, folder: Path) -> None:
        entries = {}
        for file in self.files:
            place = place_in_book(file)
            assert place, "only a file with a place joins the list"
            copy = folder / place
            copy.parent.mkdir(parents=True, exist_ok=True)
            if not place.endswith(".md"):
                shutil.copyfile(self.root / file, copy)
                continue
            page = self.page(file, place)
            copy.write_text(page)
            # A title such as "Keys: transactions, history, TTL" is too long for the sidebar.
            title = page.partition("\n")[0].removeprefix("# ").partition(": ")[0]
            entries[file] = f"[{title}]({place})"
        (folder / "SUMMARY.md").write_text(self.summary(entries))

    def page(self, file: str, place: str) -> str:
        text = (self.root / REPLACEMENTS.get(file, file)).read_text()
        if file.startswith(EXAMPLES):
            return f"# {file.removeprefix(EXAMPLES)}\n\n``````{PurePosixPath(file).suffix[1:]}\n{text}``````\n"
        if tags := [match["tag"] for match in CODE_OR_TAG.finditer(text) if match["tag"]]:
            raise SiteError(f"{file}: the site and GitHub would hide {', '.join(tags)} as HTML; add backticks")
        text = CODE_OR_LINK.sub(lambda match: self.relink(match, file, place), text)
        return TABLE_ROW.sub(lambda row: CODE_SPAN.sub(keep_options_whole, row[0]), text)

    def relink(self, match: re.Match[str], file: str, place: str) -> str:
        url = urlsplit(match["target"] or "")
        if url.scheme or not url.path:
            return match[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(file), url.path))
        if target.split("/")[0] in ("", "..") or not (self.root / target).exists():
            raise SiteError(f"{file}: the link {match['target']} leads to no file of the repository")
        anchor = f"#{url.fragment}" if url.fragment else ""
        target_place = place_in_book(target) if (self.root / target).is_file() else None
        if target_place:
            if target not in self.files:
                self.files.append(target)
            return f"[{match['text']}]({posixpath.relpath(target_place, posixpath.dirname(place))}{anchor})"
        if self.files_url:
            return f"[{match['text']}]({self.files_url}/{target}{anchor})"
        self.dropped_links += 1
        return match["text"]

    def summary(self, entries: dict[str, str]) -> str:
        linked = [file for file in entries if file not in self.listed_pages]
        groups = self.groups | {
            "Example programs": sorted(file for file in linked if file.startswith(EXAMPLES)),
            "Figures and development": [file for file in linked if not file.startswith(EXAMPLES)],
        }
        lines = ["# Summary", "", entries["README.md"]]
        for group, files in groups.items():
            lines += ["", f"# {group}", "", *(f"- {entries[file]}" for file in files)]
        return "\n".join(lines) + "\n"
