"""Builds the manual with mdBook into OUTPUT, and fails on any broken link or anchor. External URLs are not fetched.

usage: python3 site/build.py OUTPUT

The navigation follows the sections and links of docs/README.md. Pages keep their paths in the repository, so the same
links work on GitHub, in the packages and on the site.
"""

import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
SOURCE_URL = "https://github.com/quorate/quorate/blob/main"
HOME = Path("README.md")
INDEX = Path("docs/README.md")
# mdBook escapes "<" in text and quotes every attribute, so patterns are enough to read its output.
LINK = re.compile(r'(<(?:a|img)\b[^>]*? (?:href|src)=")([^"]*)')
ANCHOR = re.compile(r'<\w[^>]*? id="([^"]*)"')


def resolve(page: Path, link: str) -> Path:
    return Path(os.path.normpath(page.parent / link)) if link else page


def navigation() -> dict[Path, str]:
    """Maps each page to its section. The first link to a whole page decides; unlisted pages go by their directory."""
    pages = {HOME: "", INDEX: ""}
    for section in (ROOT / INDEX).read_text("utf-8").split("\n## ")[1:]:
        for link in re.findall(r"\]\(([^):]+\.md)\)", section):
            if (ROOT / resolve(INDEX, link)).is_file():
                pages.setdefault(resolve(INDEX, link), section.splitlines()[0])
    for file in sorted(ROOT.glob("docs/**/*.md")):
        section = "More" if file.parent == ROOT / "docs" else file.parent.name.capitalize()
        pages.setdefault(file.relative_to(ROOT), section)
    return pages


def title(page: Path) -> str:
    heading = re.search(r"^# (.+)", (ROOT / page).read_text("utf-8"), re.MULTILINE)
    if not heading:
        sys.exit(f"error: {page} has no title: start it with a line '# Title'")
    return heading[1]


def render(pages: dict[Path, str], output: Path) -> None:
    summary = ""
    for section in dict.fromkeys(pages.values()):
        summary += f"\n# {section or 'Summary'}\n\n"
        summary += "".join(f"- [{title(page)}]({page})\n" for page in pages if pages[page] == section)
    with tempfile.TemporaryDirectory() as book:
        shutil.copytree(ROOT / "site", book, dirs_exist_ok=True)
        source = Path(book, "src")
        shutil.copytree(ROOT / "docs", source / "docs")
        for page in pages:
            (source / page).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / page, source / page)
        (source / "SUMMARY.md").write_text(summary, "utf-8")
        subprocess.run([ROOT / "scripts/tool", "mdbook", "build", "--dest-dir", output, book], check=True)


def finish_links(page: Path, output: Path, anchors: dict[Path, set[str]]) -> list[str]:
    """Points links to source files at the repository, and returns the links that are broken."""
    broken: list[str] = []

    def finish(match: re.Match[str]) -> str:
        url = urlsplit(html.unescape(match[2]))
        if url.scheme or url.netloc:
            return match[0]
        target = resolve(page, unquote(url.path))
        source = target.with_suffix(".md") if target.suffix == ".html" else target
        if target.is_absolute() or ".." in target.parts:
            broken.append(f"{source} is outside the repository")
        elif (output / target).is_file():
            if url.fragment and unquote(url.fragment) not in anchors.get(target, ()):
                broken.append(f"{source} has no section #{url.fragment}")
        elif (ROOT / source).exists():
            return f"{match[1]}{SOURCE_URL}/{source}#{url.fragment}".rstrip("#")
        else:
            broken.append(f"{source} does not exist")
        return match[0]

    (output / page).write_text(LINK.sub(finish, (output / page).read_text("utf-8")), "utf-8")
    return broken


def main(output: Path) -> None:
    # mdBook empties its destination.
    if any(output.glob("*")) and not (output / "toc.html").exists():
        sys.exit(f"error: {output} is neither empty nor an earlier build of the site: choose another directory")
    pages = navigation()
    render(pages, output)
    sources = {page.with_suffix(".html"): page for page in pages} | {Path("index.html"): HOME}
    anchors = {page: set(ANCHOR.findall((output / page).read_text("utf-8"))) for page in sources}
    errors = {f"error: {sources[page]}: {link}" for page in sources for link in finish_links(page, output, anchors)}
    if errors:
        sys.exit("\n".join(sorted(errors)))
    print(f"site: {len(pages)} pages, no broken links: {(output / 'index.html').as_uri()}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve())
