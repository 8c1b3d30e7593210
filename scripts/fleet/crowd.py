#!/usr/bin/env python3
"""Measures what one hub pays for a crowd of devices, and prints a Markdown table. README.md explains the phases."""

import argparse
import os
import resource
import signal
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from cgroup import cpu_limit
from crowds import Crowd, LeafCrowd, MqttCrowd
from fleet import position
from machine import until
from measure import BUILT_PROGRAM, counts, work_folder
from mqtt import find
from network import Link, Network

PHASES = ("join", "idle", "write", "publish", "crash")
NICENESS = -15
SETTLE_SECS = 15
# Paths are probed once a minute.
IDLE_SECS = 60
WRITE_EVERY_SECS = 10
WRITES_COUNT = 2


class Measurement:
    """The phases, and their figures."""

    def __init__(self, crowd: Crowd, limit_secs: float) -> None:
        self.crowd = crowd
        self.count = len(crowd.devices)
        self.limit_secs = limit_secs
        self.figures: dict[str, str] = {}
        self.has_reached_all = True
        crowd.start_hub()
        crowd.publish("join")
        self.empty_kb = crowd.hub.memory_kb()

    def report(self, what: str, value: float) -> None:
        self.figures[what] = f"{value:,.2f}" if isinstance(value, float) else f"{value:,}"
        print(f"  {self.count} devices: {what}: {self.figures[what]}", file=sys.stderr, flush=True)

    def report_cpu(self, phase: str, before_secs: float, times: int = 1) -> None:
        used_ms = (self.crowd.hub.cpu_secs() - before_secs) * 1000
        self.report(f"{phase}: hub, ms of CPU for a device", used_ms / self.count / times)

    def report_reached(self, phase: str, count: int) -> None:
        self.report(f"{phase}: devices reached", count)
        self.has_reached_all &= count == self.count

    def await_document(self, phase: str, began: float, before_secs: float) -> None:
        lacking = list(self.crowd.devices)

        def all_have_it() -> bool:
            while lacking and self.crowd.has(lacking[-1], phase):
                lacking.pop()
            return not lacking or lacking[-1].process.poll() is not None

        until(self.limit_secs, all_have_it)
        self.report_cpu(phase, before_secs)
        self.report(f"{phase}: seconds", round(time.monotonic() - began))
        self.report_reached(phase, self.count - sum(not self.crowd.has(device, phase) for device in lacking))
        if ended := [device for device in lacking if device.process.poll() is not None]:
            sys.exit(f"{ended[0].name} has ended:\n{(ended[0].folder / 'log').read_text()[-2000:]}")

    def join(self) -> None:
        began = time.monotonic()
        before_secs = self.crowd.hub.cpu_secs()
        for device in self.crowd.devices:
            self.crowd.start_device(device)
        self.await_document("join", began, before_secs)

    def idle(self) -> None:
        devices = self.crowd.devices
        time.sleep(SETTLE_SECS)
        devices_before_secs = sum(device.cpu_secs() for device in devices)
        before_secs = self.crowd.hub.cpu_secs()
        time.sleep(IDLE_SECS)
        self.report_cpu("idle", before_secs)
        devices_secs = sum(device.cpu_secs() for device in devices) - devices_before_secs
        memory_kb = self.crowd.hub.memory_kb()
        self.report("idle: hub, kB for a device", round((memory_kb - self.empty_kb) / self.count))
        self.report("idle: hub, MB", round(memory_kb / 1000))
        self.report("idle: a device, ms of CPU", devices_secs * 1000 / self.count)
        self.report("idle: a device, kB", round(statistics.fmean(device.memory_kb() for device in devices)))

    def write(self) -> None:
        crowd = self.crowd
        if not isinstance(crowd, LeafCrowd):
            return
        before_secs = crowd.hub.cpu_secs()
        for step in range(WRITES_COUNT):
            began = time.monotonic()
            with ThreadPoolExecutor(16) as pool:
                for number, device in enumerate(crowd.devices, 1):
                    pool.submit(device.put, f"positions/{device.name}", position() | {"step": step})
                    time.sleep(max(0.0, began + WRITE_EVERY_SECS * number / self.count - time.monotonic()))
        until(self.limit_secs, lambda: crowd.count_positions(WRITES_COUNT - 1) == self.count, 1)
        self.report_cpu("write", before_secs, WRITES_COUNT)
        self.report_reached("write", crowd.count_positions(WRITES_COUNT - 1))

    def publish(self) -> None:
        began = time.monotonic()
        before_secs = self.crowd.hub.cpu_secs()
        self.crowd.publish("publish")
        self.await_document("publish", began, before_secs)

    def crash(self) -> None:
        self.crowd.hub.stop(signal.SIGKILL)
        began = time.monotonic()
        self.crowd.start_hub()
        self.crowd.publish("crash")
        self.await_document("crash", began, 0)


def program(path: str) -> str:
    if not os.access(path, os.X_OK):
        sys.exit(f"cannot run {path}; run `cargo build --release`, or set PEAT_BIN to the path of the program")
    return os.path.abspath(path)


def measure(given: argparse.Namespace, count: int) -> Measurement:
    with ExitStack() as stack:
        folder = stack.enter_context(work_folder(given.keep, count))
        network = stack.enter_context(closing(Network(Link(given.delay_ms))))
        # A real network and a real hub do not share their cores with the devices.
        os.setpriority(os.PRIO_PROCESS, network.forwarder, NICENESS)
        launcher = [] if given.starved else [find("nice"), "-n", str(NICENESS)]
        if given.hub_cores:
            launcher = stack.enter_context(cpu_limit(given.hub_cores))
        crowd = (MqttCrowd if given.mqtt else LeafCrowd)(network, count, folder, launcher)
        stack.callback(crowd.close)
        if isinstance(crowd, LeafCrowd):
            hub_program = program(os.environ.get("PEAT_BIN", str(BUILT_PROGRAM)))
            crowd.prepare(hub_program, program(given.leaf_program or hub_program))
        measurement = Measurement(crowd, given.limit_secs)
        for phase in PHASES:
            if phase in ("join", *given.phases.split(",")):
                getattr(measurement, phase)()
        if isinstance(crowd, LeafCrowd):
            measurement.report("connections that the hub has lost", crowd.count_disconnects())
        return measurement


def command_line() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("devices", type=counts, metavar="DEVICES", help="sizes of crowds, such as 60,600")
    add("--phases", default=",".join(PHASES), help="join always runs; default: %(default)s")
    add("--mqtt", action="store_true", help="measures Mosquitto with TLS clients")
    add("--leaf-program", metavar="PATH", help="another program for the leaves; default: that of the hub")
    add("--limit-secs", type=float, default=300, help="longest wait for the devices in a phase; default: 300")
    add("--delay-ms", type=float, default=25, help="delay in each direction; default: 25")
    add("--keep", type=Path, metavar="FOLDER", help="keeps logs and data there")
    share = parser.add_mutually_exclusive_group()
    share.add_argument("--hub-cores", type=float, help="limits the hub with a cgroup, as in 0.1")
    share.add_argument("--starved", action="store_true", help="gives the hub no priority over the devices")
    return parser


def main() -> None:
    given = command_line().parse_args()
    if min(given.devices) < 1 or not set(given.phases.split(",")) <= set(PHASES):
        sys.exit(f"DEVICES must be at least 1, and --phases some of {','.join(PHASES)}")
    if os.geteuid() != 0:
        sys.exit("cannot create network namespaces; run this as root")
    # Each device takes a pipe here, and a socket of Mosquitto.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # An exception stops the nodes, and the default action of the signal would not.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    columns = [measure(given, count) for count in given.devices]
    print(f"| devices | {' | '.join(map(str, given.devices))} |")
    print("|---|" + "--:|" * len(columns))
    for what in columns[0].figures:
        print(f"| {what} | {' | '.join(column.figures[what] for column in columns)} |")
    if not all(column.has_reached_all for column in columns):
        sys.exit("a phase has not reached all devices")


if __name__ == "__main__":
    main()
