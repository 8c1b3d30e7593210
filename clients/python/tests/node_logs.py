"""The output of nodes and other programs, which a failed test keeps. All suites in Python use this."""

import atexit
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

REPOSITORY = Path(__file__).resolve().parents[3]
# File names may have 255 bytes, and a suffix follows.
NAME_LENGTH_MAX = 200

_scratch = Path(tempfile.mkdtemp(prefix="peat-logs-"))
atexit.register(shutil.rmtree, _scratch, ignore_errors=True)
_logs: list["Log"] = []


class Log:
    """A file with the output of all runs of one program."""

    def __init__(self, name: str) -> None:
        self.name = _file_name(name)
        self.path = Path(tempfile.mkdtemp(dir=_scratch)) / "log"
        self.is_finished = False
        """Whether the program has ended for good, so that later tests don't need its log."""
        self._start_of_run = 0
        self.path.touch()
        _logs.append(self)

    def new_run(self) -> BinaryIO:
        """Opens the file for the next run of the program."""
        self._start_of_run = self.path.stat().st_size
        return self.path.open("ab")

    def read_text(self) -> str:
        """Returns the output of the latest run only."""
        with self.path.open("rb") as file:
            file.seek(self._start_of_run)
            return file.read().decode(errors="replace")


def forget_finished_logs() -> None:
    _logs[:] = [log for log in _logs if not log.is_finished]


def keep_logs(test: str) -> str | None:
    """Copies the logs to a new folder for this test. Returns the line that says where, or `None` without any log."""
    if not _logs:
        return None
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target")
    root = REPOSITORY / (os.environ.get("TEST_LOGS") or target / "test-logs")
    root.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"{_file_name(test)}-", dir=root))
    for log in _logs:
        with (folder / f"{log.name}.log").open("ab") as kept:
            kept.write(log.path.read_bytes())
    return f"the logs of this test's nodes are in {folder}"


def report_logs(test: str) -> None:
    """Keeps the logs, and prints where they are."""
    if line := keep_logs(test):
        print(line, file=sys.stderr)


@contextmanager
def logs_kept_on_failure(test: str) -> Iterator[None]:
    """Keeps the logs if the block raises an exception."""
    forget_finished_logs()
    try:
        yield
    except BaseException:
        report_logs(test)
        raise


def _file_name(name: str) -> str:
    return re.sub(r"\W+", "-", name, flags=re.ASCII).strip("-")[:NAME_LENGTH_MAX]
