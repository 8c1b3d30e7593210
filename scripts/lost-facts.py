#!/usr/bin/env python3
"""Lists the facts that the manual stated at an earlier commit, and that no user's page states now.

Usage: scripts/lost-facts.py COMMIT [PAGE...]

A fact is a word in a code span, a number with its unit, a flag, a variable or a status code. The script also
counts the examples that tests/tour runs. It cannot find a lost reason or warning, so read the old page as well.
"""

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
BLOCK = re.compile(r"^```([^\n]*)\n(.*?)^```\n(?=(\n```(?:json|text)\n)?)", re.DOTALL | re.MULTILINE)
UNITS = (
    r"%|[kKMGT]i?B\b|[kM]bit|bytes?\b|ms\b|µs\b|s\b|seconds?\b|minutes?\b|hours?\b|days?\b|weeks?\b|months?\b|years?\b"
)
NUMBER_WORDS = ["two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"]


def git(*arguments: str) -> str:
    return subprocess.run(["git", "-C", ROOT, *arguments], capture_output=True, text=True, check=True).stdout


def is_for_users(path: str) -> bool:
    return path.endswith(".md") and not path.startswith(
        ("docs/internals/", "docs/ARCHITECTURE", "CONTRIBUTING", "scripts/", "tests/")
    )


def normalized(text: str) -> str:
    """Removes the differences that a rewrite may make: line breaks, and the spelling of numbers and units."""
    text = re.sub(r"\s+", " ", text)
    for value, word in enumerate(NUMBER_WORDS, start=2):
        text = re.sub(rf"\b{word}(?= (?:{UNITS}))", str(value), text, flags=re.IGNORECASE)
    text = re.sub(r"(?<=\d)[ -]?(?:s|seconds?)\b", " s", text)
    text = re.sub(r"(?<=\d)[ -](minute|hour|day|week|month|year|byte)s?\b", r" \1", text)
    return re.sub(r"(?<=\d) %", "%", text)


def facts(page: str) -> set[str]:
    prose = normalized(re.sub(r"\]\([^)]*\)", "]", BLOCK.sub("", page)))
    words = {word for span in re.findall(r"`([^`]+)`", prose) for word in re.findall(r"[A-Za-z_][\w-]{2,}", span)}
    numbers = re.findall(rf"(?<![\w.,])\d[\d,.]*(?: ?(?:{UNITS})|,\d{{3}})", prose)
    return words | {
        *numbers,
        *re.findall(r"\b[1-5]\d\d\b(?![,.]\d)", prose),
        *re.findall(r"--[a-z][a-z-]+|\bPEAT_\w+", page),
    }


def examples(pages: list[str]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for kind, _, output in (block for page in pages for block in BLOCK.findall(page)):
        counts["executed blocks"] += kind == "sh"
        counts["compared outputs"] += kind == "sh" and bool(output)
        counts["blocks with needs="] += kind.startswith("sh needs=")
    return counts


def main(commit: str, *wanted: str) -> int:
    paths = [path for path in git("ls-tree", "-r", "--name-only", commit).splitlines() if is_for_users(path)]
    old = {path: git("show", f"{commit}:{path}") for path in wanted or paths}
    present = [
        path
        for path in git("ls-files", "--cached", "--others", "--exclude-standard").splitlines()
        if (ROOT / path).is_file()
    ]
    texts = {
        path: (ROOT / path).read_text(errors="replace")
        for path in present
        if path.endswith((".md", ".rs", ".ts", ".py", ".yaml"))
    }
    # The changelog describes the past, so it cannot be the only home of a present fact.
    manual = normalized(" ".join(text for path, text in texts.items() if is_for_users(path) and path != "CHANGELOG.md"))
    changelog = normalized(texts["CHANGELOG.md"])
    internals = normalized(
        " ".join(text for path, text in texts.items() if path.endswith(".md") and not is_for_users(path))
    )
    code = " ".join(text for path, text in texts.items() if not path.endswith(".md"))

    missing_count = 0
    for path in old:
        is_change = path == "CHANGELOG.md"
        missing = sorted(
            fact for fact in facts(old[path]) if fact not in manual and not (is_change and fact in changelog)
        )
        for fact in missing:
            fate = "only in internals" if fact in internals else "only in code" if fact in code else "lost"
            print(f"{path}: {fact}: {fate}")
        missing_count += len(missing)
    before = examples([git("show", f"{commit}:{path}") for path in paths])
    now = examples([text for path, text in texts.items() if is_for_users(path)])
    for name, count in before.items():
        print(f"{name}: {count} before, {now[name]} now")
    return int(missing_count > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 1 else __doc__)
