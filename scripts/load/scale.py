#!/usr/bin/env python3
"""Measures what the stored readings of a fleet cost its hub. README.md has the method."""

import argparse
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from orders import compact
from vans import VANS_COUNT, Fleet, print_table, put_reading, until, van_name

# Longer runs of one van would fill the pages of a store better than readings do that arrive one by one.
RUN_READINGS_COUNT = 10
DEAD_ZONE_READINGS_COUNT = 1_000


class OneVan(Fleet):
    """A fleet of which only one van runs."""

    def __init__(self, stack: ExitStack, *, is_write_only: bool) -> None:
        super().__init__(stack)
        self.steps = [0] * VANS_COUNT
        self.invite(*map(van_name, range(1, VANS_COUNT)), "--own", "readings")
        self.van = self.start_van(van_name(0), is_write_only=is_write_only)
        self.van.sync()

    @contextmanager
    def noting_cpu(self, what: str) -> Iterator[None]:
        before = self.hub.cpu_seconds()
        yield
        self.note(f"{what}: CPU, ms", (self.hub.cpu_seconds() - before) * 1000)

    def readings(self, vans: range, count: int) -> Iterator[str]:
        for number in range(count):
            van = vans[number // RUN_READINGS_COUNT % len(vans)]
            self.steps[van] += 1
            yield put_reading(van, self.steps[van])

    def drive_offline(self, count: int) -> int:
        """Lets the van write without a link. Returns the traffic of its return."""
        self.van.call("PUT", "/network", compact({"online": False}))
        until("the end of a connection", lambda: not self.van.call("GET", "/sync")["connected"])
        self.van.write(self.readings(range(1), count))
        self.van.call("PUT", "/network", compact({"online": True}))
        return self.van.sync()

    def fill(self, size: int) -> None:
        self.note("the van's first 1,000 readings, from a dead zone: traffic, kB", self.dead_zone_kb())
        self.hub.write(self.readings(range(1, VANS_COUNT), size - size // 4))
        self.drive_offline(max(0, size // 4 - 2 * DEAD_ZONE_READINGS_COUNT))
        self.note("its last 1,000 readings, from a dead zone: traffic, kB", self.dead_zone_kb())
        self.note("disk for a reading, B", self.hub.disk_bytes() / size)
        self.note("peak of memory while the readings arrive, MB", self.hub.peak_bytes / 1e6)

    def dead_zone_kb(self) -> float:
        return self.drive_offline(DEAD_ZONE_READINGS_COUNT) / 1000

    def look(self) -> None:
        # The readings of the other vans wait for them. Nothing waits for this one.
        self.van.stop(signal.SIGTERM)
        self.hub.rest()
        for what, path in ("fleet view", "/fleet?limit=1"), ("first page of a device", f"/fleet/devices/{van_name(0)}"):
            with self.noting_cpu(what):
                self.hub.call("GET", path)
                self.hub.rest()
        with self.noting_cpu("a new van joins"):
            self.start_van("new-van").sync()

    def measure(self, size: int) -> dict[str, float]:
        self.fill(size)
        self.look()
        self.restart_hub()
        self.van.start()
        self.note("the van meets the restarted hub: traffic, kB", self.van.sync() / 1000)
        self.note("memory after that, MB", self.hub.memory_bytes() / 1e6)
        self.join()
        return self.figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", type=int, nargs="*", default=[100_000, 1_000_000], metavar="READINGS")
    parser.add_argument("--write-only", action="store_true", help="the real van may not read its readings")
    options = parser.parse_args()
    if min(options.sizes) < 8 * DEAD_ZONE_READINGS_COUNT:
        parser.error(f"a size must be at least {8 * DEAD_ZONE_READINGS_COUNT}")
    print_table(options.sizes, lambda stack, size: OneVan(stack, is_write_only=options.write_only).measure(size))


if __name__ == "__main__":
    main()
