"""Tests the copy of the documents and the check of the links. These tests need neither mdBook nor a browser."""

import tempfile
import unittest
from pathlib import Path

from src.site.__main__ import ROOT
from src.site.book import Book, SiteError
from src.site.links import find_problems

REPOSITORY = {
    "README.md": "# raftkv\n\n[start](src/manual/start.md#run)\n",
    "src/manual/lib.rs": 'groups! {\n    "Start": start; // "No": group;\n    "Look up":\n on_call = "on-call";\n}\n',
    "src/manual/start.md": "# Getting started\n",
    "src/manual/on-call.md": "# On call: procedures\n",
    "src/manual/examples/lock.py": "print('<name> [a](b)')\n",
    ".github/SECURITY.md": "# Security\n\n![plot](plot.svg) [back](../README.md#top)\n",
    ".github/plot.svg": "<svg/>",
}


class SiteTest(unittest.TestCase):
    def folder_with(self, files: dict[str, str]) -> Path:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return folder

    def book_with(self, start_page: str, files_url: str | None = None) -> dict[str, str]:
        folder = self.folder_with({})
        Book(self.folder_with(REPOSITORY | {"src/manual/start.md": start_page}), files_url).write(folder)
        return {file.relative_to(folder).as_posix(): file.read_text() for file in folder.rglob("*.*")}

    def problems_of(self, html: str) -> list[str]:
        return find_problems(self.folder_with({"sub/a.html": html, "b.html": '<h2 id="run">'}), "/base/")

    def test_the_sidebar_has_the_groups_of_the_manual_in_their_order(self) -> None:
        expected = "[raftkv](index.md)\n\n# Start\n\n- [First](start.md)\n\n# Look up\n\n- [On call](on-call.md)\n"
        self.assertIn(expected, self.book_with("# First\n")["SUMMARY.md"])

    def test_a_linked_document_becomes_a_page_outside_of_hidden_folders(self) -> None:
        book = self.book_with("[two\nlines](../../.github/SECURITY.md#report)")
        self.assertEqual(book["start.md"], "[two\nlines](repository/github/SECURITY.md#report)")
        self.assertIn("![plot](plot.svg) [back](../../index.md#top)", book["repository/github/SECURITY.md"])
        self.assertIn("repository/github/plot.svg", book)
        self.assertIn("- [Security](repository/github/SECURITY.md)", book["SUMMARY.md"])

    def test_the_site_has_the_full_reference_in_the_place_of_the_short_one(self) -> None:
        book = Book(ROOT, None)
        self.assertIn("src/manual/reference.md", book.listed_pages)
        page = book.page("src/manual/reference.md", "reference.md")
        for part in ["## raftkv member add", "- `--if-value <VALUE>`: ", "raftkv put greeting ", "](commands.md)"]:
            self.assertIn(part, page)

    def test_a_table_keeps_each_option_of_a_command_whole(self) -> None:
        page = self.book_with("`a -b`\n\n| `c` | `a -b` |")["start.md"]
        words = '<span class="word">a</span> <span class="word">&#45;b</span>'
        self.assertEqual(page, f"`a -b`\n\n| `c` | <code>{words}</code> |")

    def test_a_linked_example_becomes_a_page_with_its_unchanged_code(self) -> None:
        book = self.book_with("[`lock.py`](examples/lock.py)")
        self.assertEqual(book["start.md"], "[`lock.py`](examples/lock.py.md)")
        self.assertIn("```py\nprint('<name> [a](b)')\n```", book["examples/lock.py.md"])

    def test_a_link_to_a_source_file_leads_to_the_repository_or_keeps_only_its_text(self) -> None:
        self.assertEqual(self.book_with("[a](lib.rs)", "https://r")["start.md"], "[a](https://r/src/manual/lib.rs)")
        self.assertEqual(self.book_with("see [`a[0]`](lib.rs).")["start.md"], "see `a[0]`.")

    def test_code_and_foreign_links_stay_unchanged(self) -> None:
        page = "`f[0](x)` `` ` <a> `` \\<b> [a](https://r/a.md) [b](#b)\n```sh\n`a` [c](d) <name>\n```\n"
        self.assertEqual(self.book_with(page)["start.md"], page)

    def test_a_link_to_a_missing_file_stops_the_build(self) -> None:
        for target in ["gone.md", "gone.rs", "../../..", "/"]:
            with self.subTest(target), self.assertRaisesRegex(SiteError, "start.md: the link"):
                self.book_with(f"[a]({target})")

    def test_text_that_looks_like_html_stops_the_build(self) -> None:
        with self.assertRaisesRegex(SiteError, "hide <name>, <input> as HTML"):
            self.book_with("`a` <name> `b` <input>")

    def test_working_links_are_no_problem(self) -> None:
        self.assertEqual(self.problems_of('<a id="x" href="#x"><a href="../b.html#run"><a href="https://r">'), [])
        self.assertEqual(self.problems_of('<base href="/base/"><a href="b.html#run">'), [])

    def test_each_kind_of_broken_reference_is_reported(self) -> None:
        for html, problem in {
            '<a href="b.html">': "b.html leads to no file",
            '<a href="/b.html">': "/b.html leads to no file",
            '<img src="a.png">': "a.png leads to no file",
            '<a href="../b.html#gone">': "../b.html#gone leads to no heading",
            '<a href="#run">': "#run leads to no heading",
            '<script src="//r/a.js"></script>': "<script> loads //r/a.js from another host",
        }.items():
            self.assertEqual(self.problems_of(html), [f"sub/a.html: {problem}"])
