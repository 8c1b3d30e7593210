#!/usr/bin/env python3
"""Writes THIRD-PARTY-NOTICES from the license files of the crates that the node is linked with.

The file is committed, so that a build of the image or of a package needs no further tool. With `--check`, nothing is
written, and an outdated file is an error. Needs Cargo.
"""

import argparse
import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import TypedDict

ROOT = Path(__file__).resolve().parent.parent
NOTICES = ROOT / "THIRD-PARTY-NOTICES"
TARGETS = ("x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu")
RULE = "=" * 80

# Also in folders, where a crate keeps the licenses of the C code that it has taken from others.
NOTICE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice|authors", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".py", ".sh", ".toml", ".json", ".yml", ".yaml", ".html", ".spdx"}
UNLINKED_FOLDERS = {"tests", "test", "testdata", "benches", "examples", "fuzz", "docs", "doc"}
# Hundreds of crates have this text, each with other spaces. What a crate has added to it stays.
APACHE_TERMS = re.compile(
    r"Apache License\s+Version 2\.0, January 2004.*?or\s+additional\s+liability\.(\s*END OF TERMS AND CONDITIONS)?"
    r"(\s*APPENDIX: How to apply.*?third-party archives\.)?",
    re.DOTALL,
)
APACHE = "[The Apache License, Version 2.0. Its text is in the file LICENSE.]"
MIT = """\
Permission is hereby granted, free of charge, to any person obtaining a copy of this software and associated
documentation files (the "Software"), to deal in the Software without restriction, including without limitation the
rights to use, copy, modify, merge, publish, distribute, sublicense, and/or sell copies of the Software, and to permit
persons to whom the Software is furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the
Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE
WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR
COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR
OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE."""

HEAD = """\
Licenses of the software and the data in peat-mesh-node

scripts/notices.py writes this file. Each section names parts of the program, and then gives a notice that comes with
them. Of several licenses joined by OR, one is enough. peat-mesh itself has the license in the file LICENSE.

The program also has the Rust standard library (MIT OR Apache-2.0, copyright the Rust Project Contributors), and data
from Natural Earth and OurAirports (both public domain)."""


class Crate(TypedDict):
    name: str
    version: str
    source: str | None
    license: str | None
    authors: list[str]
    manifest_path: str


def cargo(*arguments: str) -> str:
    return subprocess.run(
        ["cargo", *arguments, "--locked"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True
    ).stdout


def linked_crates() -> list[Crate]:
    """Returns the crates of others in the program. Macros and build scripts run only in the compiler."""
    targets = [f"--target={target}" for target in TARGETS]
    tree = cargo(
        "tree", "--package=peat-mesh", "--edges=normal,no-proc-macro", "--prefix=none", "--color=never", *targets
    )
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    platforms = [f"--filter-platform={target}" for target in TARGETS]
    crates: list[Crate] = json.loads(cargo("metadata", "--format-version=1", *platforms))["packages"]
    found = [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]
    return sorted(found, key=lambda crate: (crate["name"], crate["version"]))


def tidy(text: str) -> str:
    return "\n".join(line.rstrip() for line in APACHE_TERMS.sub(APACHE, text).strip().splitlines())


def is_notice(file: Path) -> bool:
    # deny.toml allows the GPL only as an alternative, which we do not take.
    is_skipped = file.suffix in SOURCE_SUFFIXES or "GPL" in file.name or UNLINKED_FOLDERS & set(file.parts)
    return not is_skipped and any(map(NOTICE_FILE.match, file.parts))


def packed_notices(crate: Crate) -> list[str]:
    folder = Path(crate["manifest_path"]).parent
    files = sorted(path.relative_to(folder) for path in folder.rglob("*") if path.is_file())
    return [tidy((folder / file).read_text("utf-8-sig", "replace")) for file in files if is_notice(file)]


def standard_notice(crate: Crate) -> str:
    """Returns the notice of a crate that names its license, but was published without the text."""
    offered = re.split(r" OR |\s*/\s*", crate["license"] or "")
    if "Apache-2.0" in offered:
        return APACHE
    if "MIT" not in offered:
        sys.exit(f"notices.py: {crate['name']} has no license file; add the text of {crate['license']} to this script")
    holders = ", ".join(re.sub(r"\s*<.*>", "", author) for author in crate["authors"])
    return f"Copyright (c) {holders or 'the authors of ' + crate['name']}\n\n{MIT}"


def console_notice() -> str:
    source = (ROOT / "crates/peat-mesh-http/src/console/preact.js").read_text(encoding="utf-8")
    return "\n".join(line.strip() for line in source[len("/*") : source.index("*/")].strip().splitlines())


def notices() -> str:
    parts: defaultdict[tuple[str, ...], dict[str, None]] = defaultdict(dict)
    texts: dict[tuple[str, ...], str] = {}
    for crate in linked_crates():
        for text in packed_notices(crate) or [standard_notice(crate)]:
            words = tuple(text.split())
            texts.setdefault(words, text)
            parts[words][f"{crate['name']} {crate['version']} ({crate['license']})"] = None
    sections = [
        ("htm and Preact, in the console", console_notice()),
        *(("\n".join(parts[words]), texts[words]) for words in texts),
    ]
    return "\n\n".join([HEAD, *(f"{RULE}\n{names}\n{RULE}\n\n{text}" for names, text in sections)]) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only compare")
    if not parser.parse_args().check:
        NOTICES.write_text(notices(), encoding="utf-8")
    elif NOTICES.read_text(encoding="utf-8") != notices():
        sys.exit(f"notices.py: {NOTICES.name} does not match the dependencies; run scripts/notices.py")


if __name__ == "__main__":
    main()
