"""Uses the built site in a browser as a reader would, at the widths of a desktop and of a phone."""

import json
import tempfile
from contextlib import ExitStack
from pathlib import Path

from src.processes import Processes
from src.site.book import SiteError
from src.site.browser import DESKTOP, PHONE, Browser, serve

SEARCH_TERMS = ["rejoin", "--wal-dir", "no_space"]

# Each expression lists the defects of one kind on the open page.
DEFECTS = {
    "is wider than the screen": """[...document.querySelectorAll('html, .content, main')]
        .filter(it => it.scrollWidth > it.clientWidth).map(it => it.tagName)""",
    "loads from another host": """performance.getEntriesByType('resource')
        .map(it => it.name).filter(url => !url.startsWith(location.origin + '/'))""",
    "has broken images": "[...document.images].filter(it => !it.naturalWidth).map(it => it.src)",
    "has buttons that run code": "[...document.querySelectorAll('.play-button')].map(it => it.title)",
    "has characters that break a diagram's columns": """[...document.querySelectorAll('code.language-text')].flatMap(code => {
        const canvas = document.createElement('canvas').getContext('2d');
        canvas.font = `100px ${getComputedStyle(code).fontFamily}`;
        const width = letter => canvas.measureText(letter).width;
        const letters = [...new Set(code.textContent)].filter(letter => letter > '~');
        return letters.filter(letter => Math.abs(width(letter) - width('m')) > 0.05);
    })""",
}


class Reader:
    def __init__(self, browser: Browser, url: str, screenshots: Path | None) -> None:
        self.browser = browser
        self.url = url
        self.screenshots = screenshots

    def take_screenshot(self, name: str) -> None:
        if self.screenshots:
            self.screenshots.mkdir(parents=True, exist_ok=True)
            self.browser.save_screenshot(self.screenshots / f"{name}-{self.browser.evaluate('innerWidth')}.png")

    def wait_for_page(self, address: str) -> None:
        self.browser.wait(f"location.href == {json.dumps(self.url + address)} && document.readyState == 'complete'")

    def choose_in_sidebar(self, page: str) -> None:
        if not self.browser.evaluate("document.querySelector('#mdbook-sidebar-toggle-anchor').checked"):
            self.browser.click("#mdbook-sidebar-toggle")
        self.browser.click(f"#mdbook-sidebar a[href$='{page}.html']")
        self.wait_for_page(f"{page}.html")

    def check_navigation(self) -> None:
        self.browser.open(self.url)
        self.take_screenshot("front")
        link = "main a[href^='start.html#']"
        address = self.browser.evaluate(f"document.querySelector({json.dumps(link)}).getAttribute('href')")
        self.browser.click(link)
        self.wait_for_page(address)
        self.browser.wait("Math.abs(document.querySelector(':target').getBoundingClientRect().top) < innerHeight / 2")
        for page in ["limits", "on-call"]:
            self.choose_in_sidebar(page)
            self.take_screenshot(page)

    def check_missing_page(self) -> None:
        self.browser.open(f"{self.url}no/such/page.html")
        self.take_screenshot("missing")
        self.choose_in_sidebar("limits")

    def check_search(self, term: str) -> None:
        self.browser.open(self.url)
        self.browser.click("#mdbook-search-toggle")
        self.browser.type_in("#mdbook-searchbar", term)
        self.browser.wait(f"document.querySelector('#mdbook-searchresults-header').innerText.includes(\"'{term}'\")")
        self.take_screenshot(f"search-{term.strip('-')}")
        # A result may hold only the parts of the term. Its excerpt then has no emphasis.
        result = "#mdbook-searchresults li:has(em) a"
        if not self.browser.evaluate(f"document.querySelector('{result}') != null"):
            raise SiteError(f"the search does not find {term}")
        self.browser.click(result)
        self.browser.wait(f"document.querySelector('main mark')?.textContent.toLowerCase() == '{term}'")

    def check_layout(self, page: str) -> None:
        self.browser.open(self.url + page)
        found = self.browser.evaluate(f"[{', '.join(DEFECTS.values())}]")
        for defect, cases in zip(DEFECTS, found, strict=True):
            if cases:
                raise SiteError(f"at {self.browser.evaluate('innerWidth')} px, {page} {defect}: {cases}")


def check_in_browser(site: Path, base_path: str, screenshots: Path | None) -> None:
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        url = serve(site, base_path, cleanup)
        browser = Browser(Processes(folder, cleanup))
        reader = Reader(browser, url, screenshots)
        for width in [DESKTOP, PHONE]:
            browser.set_width(width)
            reader.check_navigation()
            reader.check_missing_page()
            for term in SEARCH_TERMS:
                reader.check_search(term)
        # The browser still has the phone's width. A page that fits there also fits on a desktop.
        for page in sorted(site.rglob("*.html")):
            if page.name != "toc.html":
                reader.check_layout(page.relative_to(site).as_posix())
