"""Checks the links, anchors and resources in the HTML that mdBook has written. It sends no request."""

from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit


class Page(HTMLParser):
    def __init__(self, html: str) -> None:
        super().__init__()
        self.base = ""
        self.anchors: set[str] = set()
        # Each entry is a tag with its address.
        self.references: list[tuple[str, str]] = []
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value is None:
                continue
            if name == "id":
                self.anchors.add(value)
            elif tag == "base":
                self.base = value
            elif name in ("href", "src"):
                self.references.append((tag, value))


def find_problems(site: Path, base_path: str) -> list[str]:
    """`base_path` is the site's path on its server, with a slash at both ends."""
    files = {base_path + file.relative_to(site).as_posix(): file for file in sorted(site.rglob("*")) if file.is_file()}
    pages = {path: Page(file.read_text()) for path, file in files.items() if file.suffix == ".html"}
    problems = []
    for path, page in pages.items():
        name = path.removeprefix(base_path)
        for tag, address in page.references:
            url = urlsplit(urljoin(page.base or path, address))
            # In 404.html, the heading's link to itself leads to the front page, because of <base>.
            if page.base and address.startswith("#"):
                continue
            if url.scheme or url.netloc:
                if tag != "a":
                    problems.append(f"{name}: <{tag}> loads {address} from another host")
            elif unquote(url.path) not in files:
                problems.append(f"{name}: {address} leads to no file")
            elif url.fragment and url.path in pages and unquote(url.fragment) not in pages[url.path].anchors:
                problems.append(f"{name}: {address} leads to no heading")
    return problems
