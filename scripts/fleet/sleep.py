"""Measures what a leaf that sleeps costs: some syncs, and the silence between them.

The leaves have an interval of SECONDS, in which they write, and lose by expiry, the readings of a real interval.
"""

import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from fleet import COUNTERS, DAY_SECS, Fleet, position
from machine import Json, Machine, until
from nodes import Formation

IDLE_INTERVAL_SECS = 3600
READINGS_INTERVAL_SECS = 900
# One every 10 s.
INTERVAL_READINGS_COUNT = 90
DAY_INTERVALS_COUNT = DAY_SECS // READINGS_INTERVAL_SECS
# Readings of the stored day that are written at once.
BATCH_COUNT = 30
# The silence is counted from this long after a sync, until this long before the next one.
MARGIN_SECS = 2
PATIENCE_SECS = 120


def schedule(device: Machine) -> Json:
    found: Json = device.must("GET", "/sync")["schedule"]
    return found


def finish_sync(device: Machine) -> None:
    """Waits until the device has woken up, and sleeps again."""
    begin = time.time()

    def has_ended() -> bool:
        now = schedule(device)
        return bool(now["asleep"]) and epoch_secs(now["last_sync"]) > begin

    due = schedule(device)["next_sync"]
    if until(PATIENCE_SECS + (epoch_secs(due) - begin if due else 0), has_ended) is None:
        sys.exit(f"{device.name} finishes no sync")
    time.sleep(MARGIN_SECS)


def epoch_secs(moment: str) -> float:
    return datetime.fromisoformat(moment.replace("Z", "+00:00")).timestamp()


class SleepingFleet:
    """A running formation whose devices sleep."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.written = dict.fromkeys(fleet.devices, 0)
        Formation(fleet)

    def measure(self, phase: str, interval_secs: int, write: Callable[[Machine], None]) -> None:
        """Reports the cost of a day with this interval. `write` makes the writes of one interval."""
        with ThreadPoolExecutor(len(self.fleet.devices)) as pool:
            watched = pool.map(lambda device: self._watch(device, write), self.fleet.devices)
            syncs, silences, silent_secs = zip(*(one for all_of_one in watched for one in all_of_one), strict=True)
        daily = (statistics.fmean(syncs) / interval_secs + sum(silences) / sum(silent_secs)) * DAY_SECS
        self.fleet.report(f"{phase}: kB for a sync", statistics.fmean(syncs) / 1000)
        self.fleet.report(f"{phase}: kB for the largest of {len(syncs)} syncs", max(syncs) / 1000)
        self.fleet.report(f"{phase}: bytes between the syncs", sum(silences))
        self.fleet.report(f"{phase}: MB a day, at {interval_secs // 60} minutes", f"{daily / 1e6:.2f}")

    def _watch(self, device: Machine, write: Callable[[Machine], None]) -> list[tuple[int, int, float]]:
        """Returns the bytes of some syncs, each with the bytes and the seconds of the silence before it."""
        rounds = []
        finish_sync(device)
        for _ in range(self.fleet.options.syncs):
            begin, asleep = time.time(), self._bytes(device)
            write(device)
            time.sleep(max(0.0, epoch_secs(schedule(device)["next_sync"]) - MARGIN_SECS - time.time()))
            secs, waking = time.time() - begin, self._bytes(device)
            finish_sync(device)
            rounds.append((self._bytes(device) - waking, waking - asleep, secs))
        return rounds

    def _bytes(self, device: Machine) -> int:
        counted = self.fleet.network.count()
        return sum(counted[name, device.host.address] for name in COUNTERS)

    def _write(self, device: Machine, count: int, intervals_left: float) -> None:
        numbers = range(self.written[device] + 1, self.written[device] + 1 + count)
        self.written[device] += count
        put = {"op": "put", "collection": "positions"}
        puts = [put | {"id": f"{device.name}:{number:08}", "document": position()} for number in numbers]
        ttl_ms = round(intervals_left * self.fleet.options.seconds * 1000)
        device.must("POST", f"/batch?ttl={ttl_ms}ms", {"operations": puts})

    def write_day(self, device: Machine) -> None:
        """Writes the readings of a day, which then expire at the pace of new ones."""
        for first in range(0, DAY_INTERVALS_COUNT * INTERVAL_READINGS_COUNT, BATCH_COUNT):
            self._write(device, BATCH_COUNT, 2 + first / INTERVAL_READINGS_COUNT)

    def write_interval(self, device: Machine) -> None:
        for _ in range(INTERVAL_READINGS_COUNT):
            self._write(device, 1, 2 + DAY_INTERVALS_COUNT)

    def count_arrived(self) -> int:
        """Returns the number of devices whose last reading is at the first hub."""
        return sum(self.fleet.hubs[0].get(f"positions/{it.name}:{n:08}") is not None for it, n in self.written.items())


def measure_sleep(fleet: Fleet) -> None:
    sleeping = SleepingFleet(fleet)
    if "idle" in fleet.options.phases:
        sleeping.measure("idle", IDLE_INTERVAL_SECS, lambda _: None)
    if "write" in fleet.options.phases:
        for device in fleet.devices:
            sleeping.write_day(device)
        for device in fleet.devices:
            finish_sync(device)
        sleeping.measure("readings", READINGS_INTERVAL_SECS, sleeping.write_interval)
        fleet.report("readings: devices whose last one is at a hub", sleeping.count_arrived())
