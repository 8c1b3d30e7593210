"""What all layouts share: the machines, the counting of bytes, the load, and the table of results."""

import random
import statistics
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from machine import Json, Machine, compact
from network import Link, Network

DAY_SECS = 86_400
COUNTERS = ("up", "down", "futile")


@dataclass(frozen=True)
class Options:
    """The command line. `measure.py --help` explains it."""

    seconds: float
    layout: str
    syncs: int
    phases: list[str]
    hubs: int
    rate: float
    outage_secs: float
    refusal: str
    settle_secs: float
    link: Link
    absent: int
    relay: str | None
    variables: dict[str, str]
    program: str


@dataclass
class Traffic:
    """The IP bytes of all devices during some time."""

    seconds: float = 0
    counted: Counter[tuple[str, str]] = field(default_factory=Counter)

    def mean(self, devices: Sequence[Machine], counters: Sequence[str] = COUNTERS) -> float:
        return statistics.fmean(sum(self.counted[name, it.host.address] for name in counters) for it in devices)


def position() -> Json:
    """Returns a document with about 100 bytes of JSON."""
    return {
        "position": {"lat": round(random.uniform(50, 51), 6), "lon": round(random.uniform(8, 9), 6)},
        "speed": round(random.uniform(10, 99), 1),
        "heading": random.randrange(100, 360),
        "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
    }


class Fleet:
    """Hubs and devices in their network, and the figures so far."""

    def __init__(self, options: Options, device_count: int, folder: Path) -> None:
        self.options = options
        self.network = Network(options.link)
        self.hubs = [Machine(f"hub-{n}", self.network.add_hub(n), folder) for n in range(options.hubs)]
        self.devices = [Machine(f"truck-{n:04}", self.network.add_device(n), folder) for n in range(device_count)]
        self.relays = [Machine("relay", self.network.add_hub(options.hubs), folder)] if options.relay else []
        self.figures: dict[str, str] = {}

    def close(self) -> None:
        for machine in self.devices + self.hubs + self.relays:
            machine.stop()
        self.network.close()

    def report(self, what: str, value: float | str | None) -> None:
        """Adds a figure, and prints it at once. `None` is a time that ran into its limit."""
        text = "never" if value is None else f"{value:,.1f}" if isinstance(value, float) else str(value)
        self.figures[what] = text
        print(f"  {len(self.devices)} devices: {what}: {text}", file=sys.stderr, flush=True)

    def report_daily(self, phase: str, traffic: Traffic) -> None:
        parts = {
            "MB a day": COUNTERS,
            "of these, received": ("down",),
            "of these, sent to others than hubs": ("futile",),
        }
        for what, counters in parts.items():
            self.report(f"{phase}: {what}", traffic.mean(self.devices, counters) / traffic.seconds * DAY_SECS / 1e6)

    @contextmanager
    def counting(self) -> Iterator[Traffic]:
        """Yields a value that has the traffic of the block after its end."""
        traffic = Traffic()
        before = self.network.count()
        begin = time.monotonic()
        yield traffic
        traffic.counted = self.network.count() - before
        traffic.seconds = time.monotonic() - begin

    @contextmanager
    def writing(self, write: Callable[[Machine], None]) -> Iterator[None]:
        """Calls a function for each device at the chosen rate, evenly spread, while the block runs."""
        pause = 1 / self.options.rate
        ended = threading.Event()

        def repeat(device: Machine, due: float) -> None:
            while not ended.wait(max(0.0, due - time.monotonic())):
                write(device)
                due += pause

        begin = time.monotonic()
        threads = [
            threading.Thread(target=repeat, args=(device, begin + pause * (n + 0.5) / len(self.devices)), daemon=True)
            for n, device in enumerate(self.devices)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            ended.set()
            for thread in threads:
                thread.join()

    def drive(self, write: Callable[[Machine, Json], bool]) -> dict[Machine, Json]:
        """Lets all devices write positions, and reports the cost. Returns the last acknowledged one of each."""
        last: dict[Machine, Json] = {}
        sizes: list[int] = []

        def write_position(device: Machine) -> None:
            document = position()
            if write(device, document):
                last[device] = document
                sizes.append(len(compact(document)))

        with self.counting() as traffic, self.writing(write_position):
            time.sleep(self.options.seconds)
        if not sizes:
            sys.exit("no device has made a write; raise SECONDS or --rate")
        planned = self.options.seconds * self.options.rate * len(self.devices)
        self.report_daily("write", traffic)
        self.report("write: % of the planned writes made", round(100 * len(sizes) / planned))
        self.report("write: bytes of JSON in a write", round(statistics.fmean(sizes)))
        self.report("write: bytes on the link for a write", round(traffic.counted.total() / len(sizes)))
        return last
