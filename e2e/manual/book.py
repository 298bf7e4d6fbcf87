#!/usr/bin/env python3
"""Builds the manual as a site with mdBook, and fails for a broken link in the result: book.py OUTPUT

The Markdown is written for the repository, so mdBook gets a copy with other links. Those to source files lead to the
repository at $SOURCE. Without that variable, they become the path of the file.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
PAGES_OUTSIDE = {ROOT / name: name.lower() for name in ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")}

# Code comes first, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(
    r"```.*?```|`[^`]*`|\[(?P<label>[^\[\]]*)\]\((?P<path>[^():#\s]+)(?P<anchor>#[^()\s]*)?\)", re.DOTALL
)


def place_in_book(file: Path) -> Path | None:
    if file in PAGES_OUTSIDE:
        return Path(PAGES_OUTSIDE[file])
    if not file.is_relative_to(DOCS) or file.is_dir():
        return None
    place = file.relative_to(DOCS)
    return place.with_name("index.md") if place.name == "README.md" else place


def with_links_for_book(text: str, page: Path, place: Path) -> str:
    def rewrite(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        label, anchor = found["label"], found["anchor"] or ""
        target = (page.parent / found["path"]).resolve()
        if not target.exists():
            sys.exit(f"{page.relative_to(ROOT)}: broken link {found['path']}")

        # The sidebar takes the place of that page.
        if target.name == "SUMMARY.md":
            return label
        if target_place := place_in_book(target):
            return f"[{label}]({os.path.relpath(target_place, place.parent)}{anchor})"
        path = target.relative_to(ROOT).as_posix()
        if source := os.environ.get("SOURCE"):
            return f"[{label}]({source}/blob/{os.environ.get('REVISION', 'HEAD')}/{path}{anchor})"
        return label if path in label else f"{label} (`{path}`)"

    return CODE_OR_LINK.sub(rewrite, text)


def decisions() -> str:
    """The entries below the last one of the summary. mdBook builds only the pages that are listed."""
    entries = []
    for file in sorted(DOCS.glob("adr/0*.md")):
        title = file.read_text().splitlines()[0].removeprefix("# ")
        entries.append(f"  - [{title}](adr/{file.name})\n")
    return "".join(entries)


def copy_pages(folder: Path) -> None:
    for file in [*DOCS.rglob("*"), *PAGES_OUTSIDE]:
        place = place_in_book(file)
        if not place:
            continue
        copy = folder / place
        copy.parent.mkdir(parents=True, exist_ok=True)

        if file.suffix == ".md":
            text = file.read_text() + (decisions() if file.name == "SUMMARY.md" else "")
            copy.write_text(with_links_for_book(text, file, place))
        else:
            shutil.copy(file, copy)


class Page(HTMLParser):
    """The links and anchors of a built page."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.links: list[str] = []
        self.anchors = {""}
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def broken_links(site: Path) -> list[str]:
    pages = {file: Page(file) for file in site.rglob("*.html")}
    broken = []
    for file, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if not target.is_file() or (target in pages and unquote(url.fragment) not in pages[target].anchors):
                broken.append(f"{file.relative_to(site)}: broken link {link}")
    return broken


def main(site: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        copy_pages(Path(folder, "src"))
        for name in ("book.toml", "book.css"):
            shutil.copy(HERE / name, folder)
        subprocess.run(["mdbook", "build", folder, "--dest-dir", site], check=True)

    if broken := broken_links(site):
        sys.exit("\n".join(broken))
    print(f"Open {site / 'index.html'}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
