#!/usr/bin/env python3
"""Runs the tests of the last release's clients at today's node: with their own packages, and with today's instead.

    scripts/released-clients-test.py                   # all
    scripts/released-clients-test.py new-package login # only the test files whose label has all these words

tests/released/clients.txt lists the tests that may fail. Needs the history of this repository, Node.js 26,
Python 3.10 with venv, Chromium and certutil. PROGRAMS=target/debug uses `peat-mesh-node` and `sim` of this folder
instead of compiling them. JOBS is the number of test files that run at once.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

# The releases whose programs must keep working.
RELEASES = {"0.7": "d5082d9"}
OLD, NEW = "old-package", "new-package"
JOBS_COUNT_DEFAULT = 2
TEST_MS_MAX = 600_000

ROOT = Path(__file__).resolve().parents[1]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
LOGS = TARGET / "released-clients"
DIFFERENCES = "tests/released/clients.txt"
# The programs of a release, which stay when today's package takes its place.
USERS = {"js": {"test", "sample", "README.md"}, "python": {"tests"}}
# It lies among the tests, but reads the package's source, and so belongs to the package.
TYPE_GENERATOR = "test/generate-types.js"
# The changelog's upgrade steps that a release's rigs need: the file, its text, and the text after the step.
UPGRADE_STEPS = {
    "0.7": [("clients/python/tests/processes.py", '"NO_COLOR": "1",', '"NO_COLOR": "1", "PEAT_HTTP_ACCESS": "local",')],
}


@dataclass(frozen=True)
class Run:
    """One test file of a release, with one package."""

    version: str
    package: str
    file: str

    def __str__(self) -> str:
        return f"{self.version} {self.package} {self.file}"

    @property
    def is_python(self) -> bool:
        return self.file.endswith(".py")


def call(*command: str | Path, cwd: Path = ROOT) -> str:
    return subprocess.check_output(command, cwd=cwd, text=True)


def all_runs() -> list[Run]:
    runs = []
    for version, commit in RELEASES.items():
        paths = call("git", "ls-tree", "-r", "--name-only", commit, "clients")
        files = re.findall(r"^clients/(?:js/test|python/tests)/(.*\.test\.js|test_.*\.py)$", paths, re.MULTILINE)
        runs += [Run(version, package, file) for package in (OLD, NEW) for file in files]
    return runs


def read_differences(runs: list[Run]) -> dict[Run, set[str]]:
    """Returns the names of the tests that may fail. Exits if an entry has no reason, or names no test file."""
    listed: dict[Run, set[str]] = {run: set() for run in runs}
    for block in (ROOT / DIFFERENCES).read_text().strip().split("\n\n"):
        for line in block.splitlines():
            if line.startswith("#"):
                continue
            entry = re.fullmatch(r"(\S+) (\S+) (\S+): (.+)", line)
            if not entry or not block.startswith("# "):
                sys.exit(f"{DIFFERENCES}: expected `VERSIONS PACKAGES FILE: TEST` below a reason: {line}")
            for run in (Run(one, other, entry[3]) for one in entry[1].split(",") for other in entry[2].split(",")):
                if run not in listed:
                    sys.exit(f"{DIFFERENCES}: there is no {run}")
                listed[run].add(entry[4])
    return listed


def prepare(tree: Path, runs: list[Run]) -> None:
    """Unpacks a release, and builds the packages for these runs, which all have the same version and package."""
    tree.mkdir()
    call("git", "archive", "--output", tree / "source.tar", RELEASES[runs[0].version])
    call("tar", "-xf", "source.tar", cwd=tree)
    for file, before, after in UPGRADE_STEPS.get(runs[0].version, []):
        text = (tree / file).read_text()
        if before not in text:
            sys.exit(f"cannot apply an upgrade step, because {file} of {runs[0].version} doesn't contain {before}")
        (tree / file).write_text(text.replace(before, after))
    for client in (tree / "clients" / name for name in USERS if runs[0].package == NEW):
        for old in (path for path in client.iterdir() if path.name not in USERS[client.name]):
            shutil.rmtree(old) if old.is_dir() else old.unlink()
        today = ROOT / "clients" / client.name
        for name in call("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=today).splitlines():
            if Path(name).parts[0] not in USERS[client.name] or name == TYPE_GENERATOR:
                (client / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(today / name, client / name)
    if not all(run.is_python for run in runs):
        call("npm", "ci", "--no-audit", "--no-fund", "--prefer-offline", "--loglevel=error", cwd=tree / "clients/js")
        subprocess.check_call(["npm", "run", "--silent", "build"], cwd=tree / "clients/js")
    if any(run.is_python for run in runs):
        call(sys.executable, "-m", "venv", tree / "venv")
        install = (str(tree / "venv/bin/pip"), "install", "--quiet", "--disable-pip-version-check")
        call(*install, "--requirement", "tests/requirements.txt", cwd=tree / "clients/python")
        call(*install, "--no-build-isolation", ".", cwd=tree / "clients/python")


def execute(tree: Path, run: Run, log: Path) -> dict[str, bool]:
    """Returns for each test whether it has failed. A file that breaks down counts as a failed test."""
    report = tree / f"{run.file}.xml"
    if run.is_python:
        folder = tree / "clients/python/tests"
        command = [f"{tree}/venv/bin/pytest", f"--junitxml={report}", f"--basetemp={tree}/{run.file}.tmp"]
    else:
        folder = tree / "clients/js/test"
        command = ["node", "--test", f"--test-timeout={TEST_MS_MAX}"]
        for reporter, destination in (("spec", "stdout"), ("junit", str(report))):
            command += [f"--test-reporter={reporter}", f"--test-reporter-destination={destination}"]
    # Without a history, the tests that would build an earlier package skip themselves.
    env = {**os.environ, "GIT_DIR": os.devnull}
    with log.open("w") as output:
        status = subprocess.call([*command, run.file], cwd=folder, env=env, stdout=output, stderr=subprocess.STDOUT)
    results: dict[str, bool] = {}
    try:
        # Node copies control characters from messages, which XML does not allow.
        cases = ElementTree.fromstring(re.sub(r"[\x00-\x08\x0b-\x1f]", "", report.read_text())).iter("testcase")
    except (OSError, ElementTree.ParseError):
        return {"the file has no report": True}
    for case in cases:
        name = case.attrib["name"]
        results[name] = results.get(name, False) or any(part.tag in ("failure", "error") for part in case)
    if not results or (status and not any(results.values())):
        results[f"the file has ended with status {status}, after {len(results)} tests"] = True
    return results


def judge(tree: Path, run: Run, listed: set[str]) -> list[str]:
    """Runs a test file, and returns its problems."""
    log = LOGS / f"{run}.log".replace(" ", "-")
    results = execute(tree, run, log)
    failed = {name for name, has_failed in results.items() if has_failed}
    problems = [f"{run}: {name}\n  has failed, and is not listed; see {log}" for name in sorted(failed - listed)]
    problems += [f"{run}: {name}\n  is listed, but does not exist" for name in sorted(listed - results.keys())]
    skips = re.findall(r"^skipped: (?!this clone lacks the history).*", log.read_text(errors="replace"), re.MULTILINE)
    summary = f"{run}: {len(results)} tests, {len(failed)} failed, {len(listed)} listed"
    print("\n".join([summary, *skips, *(f"FAIL {problem}" for problem in problems)]), flush=True)
    return problems


def main() -> None:
    for commit in RELEASES.values():
        if subprocess.call(["git", "cat-file", "-e", commit], cwd=ROOT, stderr=subprocess.DEVNULL):
            print("skipped: this clone lacks the history of the released clients")
            return
    listed = read_differences(all_runs())
    runs = [run for run in listed if all(word in str(run) for word in sys.argv[1:])]
    if not runs:
        sys.exit(f"no label has these words; the first one is `{next(iter(listed))}`")
    if "PROGRAMS" not in os.environ:
        call("cargo", "build", "--locked", "--workspace", "--all-features", "--bin", "peat-mesh-node", "--bin", "sim")
    programs = Path(os.environ.get("PROGRAMS", TARGET / "debug")).resolve()
    os.environ.update(PROGRAMS=str(programs), NODE=str(programs / "peat-mesh-node"), SEED="1")
    LOGS.mkdir(parents=True, exist_ok=True)

    jobs_count = int(os.environ.get("JOBS", JOBS_COUNT_DEFAULT))
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(jobs_count) as pool:
        verdicts = []
        for version, package in dict.fromkeys((run.version, run.package) for run in runs):
            tree = Path(folder, f"{version}-{package}")
            own = [run for run in runs if (run.version, run.package) == (version, package)]
            prepare(tree, own)
            verdicts += [pool.submit(judge, tree, run, listed[run]) for run in own]
        problems = [problem for verdict in verdicts for problem in verdict.result()]
    if problems:
        sys.exit("\n".join(["", *problems, f"Repair each break. If a test may differ, say why in {DIFFERENCES}."]))


if __name__ == "__main__":
    main()
