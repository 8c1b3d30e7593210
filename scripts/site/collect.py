"""Copies the pages of docs/SUMMARY.md, and all files that they link to, into one source folder for mdBook.

The site must work without a public repository. So a linked source file or folder becomes a page below `source/`.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CONTENTS = ROOT / "docs/SUMMARY.md"
PICTURES = {".jpg", ".png", ".svg"}
# The names that mdBook's highlighter knows, where they differ from the file's suffix.
LANGUAGES = {"": "text", "env": "ini", "service": "ini", "tsx": "ts", "webmanifest": "json"}
# Matches code, too, so that `handlers[0](event)` is not taken for a link.
CODE_OR_LINK = re.compile(r"(?P<ticks>`+).*?(?P=ticks)|\]\((?P<path>[^\s:#)]+)(?=[#)])", re.DOTALL)


def resolve(origin: Path, link: str) -> Path:
    """Returns the file or folder that a link opens. As on GitHub, a folder opens its README."""
    target = ((origin if origin.is_dir() else origin.parent) / link).resolve()
    if not target.exists() or not target.is_relative_to(ROOT):
        sys.exit(f"site: {origin.relative_to(ROOT)} links to {link}, which is not in the repository")
    readme = target / "README.md"
    return readme if readme.exists() else target


def markdown(path: Path) -> str:
    """Returns a page as it is, a folder as a list of links, and any other file as a block of code."""
    title = f"# `{path.relative_to(ROOT)}`\n\n"
    if path.is_dir():
        return title + "".join(f"- [`{name}`]({name})\n" for name in tracked_names(path))
    try:
        text = path.read_text(encoding="utf-8-sig")
    except UnicodeDecodeError:
        sys.exit(f"site: {path.relative_to(ROOT)} is neither a picture nor text in UTF-8")
    if path.suffix == ".md":
        return text
    fence = "```" + max(re.findall("`+", text), default="")
    suffix = path.suffix.removeprefix(".")
    return f"{title}{fence}{LANGUAGES.get(suffix, suffix)}\n{text.rstrip()}\n{fence}\n"


def tracked_names(folder: Path) -> list[str]:
    """Returns what git has in a folder. Other files can be large, or hold the secrets of an example that ran there."""
    if not (ROOT / ".git").exists():
        # An archive of the source cannot tell.
        return sorted(path.name for path in folder.glob("[!._]*") if path.name != "node_modules")
    listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=folder, text=True)
    return sorted({path.split("/")[0] for path in listed.split("\0") if path})


class Book:
    """The source folder of mdBook."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        links = CODE_OR_LINK.finditer(markdown(CONTENTS))
        self.chapters = {resolve(CONTENTS, link["path"]) for link in links if link["path"]}
        self.copied: set[Path] = set()

    def place(self, path: Path) -> Path:
        """Returns the path of a file in the book."""
        if path == CONTENTS:
            return Path("contents.md")
        # Web servers often hide folders such as .github.
        place = Path(*(part.lstrip(".") for part in path.relative_to(ROOT).parts))
        if path.name == "README.md":
            place = place.with_name("index.md")
        elif path.suffix not in {".md", *PICTURES}:
            place = place.with_name(f"{place.name}.md")
        return place if path in self.chapters or path.suffix in PICTURES else "source" / place

    def copy(self, path: Path) -> None:
        """Copies a file, and all that its links lead to."""
        if path in self.copied:
            return
        self.copied.add(path)
        copy = self.folder / self.place(path)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix in PICTURES:
            shutil.copyfile(path, copy)
            return
        targets = []

        def rewrite(found: re.Match[str]) -> str:
            if not found["path"]:
                return found[0]
            target = resolve(path, found["path"])
            targets.append(target)
            return "](" + os.path.relpath(self.folder / self.place(target), copy.parent)

        copy.write_text(CODE_OR_LINK.sub(rewrite, markdown(path)), encoding="utf-8")
        for target in targets:
            self.copy(target)

    def write_summary(self) -> None:
        """Writes mdBook's list of chapters, with the contents and the linked files. It renders no other pages."""
        sources = sorted(path for path in self.copied if self.place(path).is_relative_to("source"))
        links = [f"- [{path.relative_to(ROOT)}]({self.place(path)})\n" for path in sources]
        page = "# Source files\n\nThe files of the repository that this manual links to.\n\n" + "".join(links)
        (self.folder / "source.md").write_text(page, encoding="utf-8")
        contents = self.folder / self.place(CONTENTS)
        chapters = contents.read_text(encoding="utf-8")
        others = f"- [All pages]({contents.name})\n" + "  ".join(["- [Source files](source.md)\n", *links])
        (self.folder / "SUMMARY.md").write_text(chapters + others, encoding="utf-8")
        contents.write_text(chapters.replace("\n# ", "\n## "), encoding="utf-8")


if __name__ == "__main__":
    book = Book(Path(sys.argv[1]))
    book.copy(CONTENTS)
    book.write_summary()
