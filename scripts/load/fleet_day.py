#!/usr/bin/env python3
"""Gives a hub the readings of 300 real vans, and measures its memory and its writes. README.md has the method."""

import argparse
import time
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import datetime, timezone

from vans import EVERY_SECS, VANS_COUNT, Fleet, print_table, put_reading, until, van_name

DAY_READINGS_COUNT = VANS_COUNT * 86_400 // EVERY_SECS
# The vans take turns with this many readings.
RUN_READINGS_COUNT = 60
# Long enough for several checkpoints.
LIVE_STEPS_COUNT = 20
# The time to write the readings that will expire.
PREPARE_SECS = 60


def slots(begin: float) -> Iterator[tuple[int, int, float]]:
    """Returns the step, the van and the time of each live reading."""
    for number in range(LIVE_STEPS_COUNT * VANS_COUNT):
        yield *divmod(number, VANS_COUNT), begin + number * EVERY_SECS / VANS_COUNT


class AllVans(Fleet):
    """A fleet of which each van runs."""

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack)
        self.vans = [self.start_van(van_name(van)) for van in range(VANS_COUNT)]
        self.steps_count = 0
        self.sync()
        self.note("memory with connected vans and no readings, MB", self.hub.memory_bytes() / 1e6)

    def sync(self) -> None:
        self.catch_up(self.steps_count)
        until("the sync of all vans", lambda: self.hub.call("GET", "/fleet?limit=1")["in_sync"] == VANS_COUNT)

    def fill(self, size: int) -> None:
        self.steps_count = size // VANS_COUNT
        for first in range(0, self.steps_count, RUN_READINGS_COUNT):
            steps = range(first, min(first + RUN_READINGS_COUNT, self.steps_count))
            for number, van in enumerate(self.vans):
                van.write(put_reading(number, step) for step in steps)
            self.catch_up(steps.stop)
        self.sync()
        self.note("disk for a reading, B", self.hub.disk_bytes() / size)
        before = self.hub.written_bytes()
        # Otherwise, the hub compacts by itself while its writes are measured.
        self.hub.command("compact")
        written = self.hub.written_bytes() - before
        self.note("the same after a compaction, B", self.hub.disk_bytes() / size)
        self.note("written by that compaction, for each stored reading, B", written / size)
        self.note("peak of memory while the readings arrive, MB", self.hub.peak_bytes / 1e6)

    def catch_up(self, steps_count: int) -> None:
        until("the delivery", lambda: self.hub.count() == steps_count * VANS_COUNT)

    def drive(self, begin: float) -> float:
        """Lets each van write its readings singly, in real time. Returns the kB that the hub writes for one."""
        time.sleep(max(0, begin - time.time()))
        before = self.hub.written_bytes()
        for step, van, at in slots(begin):
            time.sleep(max(0, at - time.time()))
            self.vans[van].write([put_reading(van, self.steps_count + step)])
        written = self.hub.written_bytes() - before
        self.steps_count += LIVE_STEPS_COUNT
        # The hub's count is not enough, because a reading that is about to expire can hide one that is on its way.
        for machine in self.vans:
            until("the sync of a van", machine.is_in_sync)
        self.sync()
        return written / (LIVE_STEPS_COUNT * VANS_COUNT) / 1000

    def measure(self, size: int) -> dict[str, float]:
        self.fill(size)
        self.note("written for a reading, at 30 a second, kB", self.drive(time.time()))
        begin = time.time() + PREPARE_SECS
        for step, van, at in slots(begin):
            deadline = datetime.fromtimestamp(at, timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            self.vans[van].write([put_reading(van, step - LIVE_STEPS_COUNT)], f"?expires_at={deadline}")
        self.note("the same while old readings expire, kB", self.drive(begin))
        self.restart_hub()
        self.sync()
        self.note("memory when all vans are back, MB", self.hub.memory_bytes() / 1e6)
        self.join()
        return self.figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("size", type=int, nargs="?", default=DAY_READINGS_COUNT, metavar="READINGS")
    options = parser.parse_args()
    if options.size < VANS_COUNT:
        parser.error(f"the size must be at least {VANS_COUNT}")
    print_table([options.size], lambda stack, size: AllVans(stack).measure(size))


if __name__ == "__main__":
    main()
