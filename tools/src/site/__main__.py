"""Builds the README and the manual as a site with a sidebar and a search, into target/site.

The build fails on a broken link or anchor, and on text such as <name> that a browser would hide as HTML.
To read the site, open target/site/index.html.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from src.processes import ServerError
from src.site.book import Book, SiteError
from src.site.checks import check_in_browser
from src.site.links import find_problems

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SITE = ROOT / "target/site"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tools/site", description=__doc__)
    parser.add_argument(
        "--base-path",
        default="/",
        type=lambda path: f"/{path.strip('/')}/".replace("//", "/"),
        metavar="PATH",
        help="the site's path on its server, which only the page for a wrong address needs (default: /)",
    )
    parser.add_argument(
        "--repository",
        metavar="URL",
        help="the repository's address on GitHub; without it, a link to a source file keeps only its text",
    )
    parser.add_argument("--commit", default="main", help="the commit that links to source files show (default: main)")
    parser.add_argument("--check", action="store_true", help="also try the site in Chromium, through chromedriver")
    parser.add_argument("--screenshots", type=Path, metavar="FOLDER", help="run --check, and save screenshots")
    return parser.parse_args()


def run_mdbook(folder: Path, base_path: str, repository: str | None) -> None:
    settings = {"MDBOOK_LOG": "warn", "MDBOOK_OUTPUT__HTML__SITE_URL": base_path}
    if repository:
        settings["MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL"] = repository
    command = ["mdbook", "build", str(folder), "--dest-dir", str(SITE)]
    result = subprocess.run(command, env=os.environ | settings, stderr=subprocess.PIPE, text=True, check=False)
    # mdBook only warns about unclosed HTML, although the page then lacks text.
    if result.returncode or result.stderr:
        raise SiteError(f"mdBook reports:\n{result.stderr.rstrip()}")


def build(base_path: str, repository: str | None, commit: str) -> None:
    book = Book(ROOT, f"{repository.rstrip('/')}/blob/{commit}" if repository else None)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        book.write(folder / "src")
        shutil.copy(HERE / "404.md", folder / "src")
        for file in ["book.toml", "site.css"]:
            shutil.copy(HERE / file, folder)
        run_mdbook(folder, base_path, repository)
    if problems := find_problems(SITE, base_path):
        raise SiteError("the site has broken links:\n" + "\n".join(problems))
    print(f"built {SITE / 'index.html'}")
    if book.dropped_links:
        print(f"without --repository, {book.dropped_links} links to source files keep only their text")


def main() -> None:
    arguments = parse_arguments()
    try:
        build(arguments.base_path, arguments.repository, arguments.commit)
        if arguments.check or arguments.screenshots:
            check_in_browser(SITE, arguments.base_path, arguments.screenshots)
            print("the site has passed the checks in Chromium")
    except (SiteError, ServerError, OSError) as error:
        sys.exit(f"tools/site: {error}")


if __name__ == "__main__":
    main()
