"""A CPU limit like that of a pod, with version 1 or 2 of cgroups."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


@contextmanager
def cpu_limit(cores: float) -> Iterator[list[str]]:
    """Yields the words before a command that run it in a new cgroup. End the command before the block ends."""
    quota_us = round(cores * PERIOD_US)
    # With the highest weight, other work on the machine does not lower the limit.
    if (ROOT / "cgroup.controllers").exists():
        parent = ROOT
        settings = {"cpu.max": f"{quota_us} {PERIOD_US}", "cpu.weight": "10000"}
    else:
        parent = ROOT / "cpu"
        settings = {"cpu.cfs_period_us": str(PERIOD_US), "cpu.cfs_quota_us": str(quota_us), "cpu.shares": "262144"}
    group = parent / f"peat-crowd-{os.getpid()}"
    try:
        try:
            group.mkdir()
            for name, value in settings.items():
                (group / name).write_text(value)
        except OSError as error:
            sys.exit(f"cannot limit the CPU: {error}; {parent} must be writable and have the controller cpu")
        yield ["/bin/sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        if group.exists():
            group.rmdir()
