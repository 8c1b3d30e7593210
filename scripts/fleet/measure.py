#!/usr/bin/env python3
"""Measures what one device of a fleet costs, and prints a Markdown table. README.md explains layouts and phases."""

import argparse
import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from fleet import Fleet, Options
from mqtt import MQTT_PHASES, measure_mqtt
from network import Link
from nodes import RIGHTS
from phases import AFTER_IDLE, ON_REQUEST, PHASES, REFUSALS, measure_nodes
from sleep import measure_sleep

BUILT_PROGRAM = Path(__file__).resolve().parents[2] / "target/release/peat-mesh-node"
BAD_LINKS = {"satellite": Link(750, kbits=1000, loss_percent=1), "mobile": Link(350, kbits=64, loss_percent=5)}


def counts(text: str) -> list[int]:
    return [int(count) for count in text.split(",")]


def variable(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def command_line() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("devices", type=counts, metavar="DEVICES", help="sizes of fleets, such as 5,60; at least 2")
    add("seconds", type=float, metavar="SECONDS", help="length of the phases idle, write, silence and refusal")
    add("--layout", choices=[*RIGHTS, "mqtt"], default="leaf", help="default: leaf")
    add(
        "--sleep",
        type=int,
        default=0,
        metavar="SYNCS",
        help="the leaves sync every SECONDS, this often in idle and write",
    )
    add("--phases", help=f"some of {','.join(PHASES)}; default: those up to kill that the layout allows")
    add("--hubs", type=int, help="default: 2; for star and mqtt, 1")
    add("--rate", type=float, default=1, help="writes per second and device; default: 1")
    add("--outage-secs", type=float, default=60, help="length of the outage of one device; default: 60")
    add("--refusal", choices=REFUSALS, default="secret", help="why the hubs refuse all devices; default: secret")
    add("--settle-secs", type=float, default=40, help="pause after nodes have connected; default: 40")
    add("--delay-ms", type=float, default=25, help="delay in each direction; default: 25")
    add("--link", choices=BAD_LINKS, help="a slow link that loses packets, instead of --delay-ms")
    add("--absent", type=int, default=0, help="positions of further devices, which nobody changes; default: 0")
    add("--relay", choices=["unused", "needed", "earlier"], help="gives all nodes a relay; default: none")
    add("--env", type=variable, action="append", default=[], metavar="NAME=VALUE", help="a variable for all nodes")
    add("--keep", type=Path, metavar="FOLDER", help="keeps logs and data there")
    return parser


def choose_phases(wanted: str | None, is_brief: bool, hubs: int) -> list[str]:
    possible = list(MQTT_PHASES) if is_brief else [name for name in PHASES if name != "kill" or hubs > 1]
    chosen = set(wanted.split(",")) if wanted else set(possible) - ON_REQUEST
    if unknown := chosen.difference(possible):
        sys.exit(f"cannot run {','.join(sorted(unknown))} with this layout and these hubs; use {','.join(possible)}")
    if "kill" in chosen and chosen & ON_REQUEST:
        sys.exit("kill leaves a hub down, so run silence and refusal without it")
    if chosen & AFTER_IDLE:
        chosen.add("idle")
    return [name for name in possible if name in chosen]


def read_options(given: argparse.Namespace) -> Options:
    hubs = given.hubs if given.hubs is not None else 1 if given.layout in ("star", "mqtt") else 2
    if min(given.devices) < 2 or min(hubs, given.seconds, given.rate) <= 0:
        sys.exit("DEVICES must be at least 2, and SECONDS, --hubs and --rate above 0")
    if given.sleep and (given.layout not in ("leaf", "group") or given.seconds < 10):
        sys.exit("--sleep needs the layout leaf or group, and at least 10 SECONDS")
    phases = choose_phases(given.phases, given.layout == "mqtt" or given.sleep > 0, hubs)
    program = os.environ.get("PEAT_BIN", str(BUILT_PROGRAM))
    if given.layout != "mqtt" and not os.access(program, os.X_OK):
        sys.exit(f"cannot run {program}; run `cargo build --release`, or set PEAT_BIN to the path of the program")
    return Options(
        seconds=given.seconds,
        layout=given.layout,
        syncs=given.sleep,
        phases=phases,
        hubs=hubs,
        rate=given.rate,
        outage_secs=given.outage_secs,
        refusal=given.refusal,
        settle_secs=given.settle_secs,
        link=BAD_LINKS[given.link] if given.link else Link(given.delay_ms),
        absent=given.absent,
        relay=given.relay,
        variables=dict(given.env),
        program=os.path.abspath(program),
    )


@contextmanager
def work_folder(keep: Path | None, device_count: int) -> Iterator[Path]:
    if keep:
        keep.mkdir(parents=True, exist_ok=True)
        yield Path(tempfile.mkdtemp(prefix=f"{device_count}-devices-", dir=keep.resolve()))
    else:
        with tempfile.TemporaryDirectory() as folder:
            yield Path(folder)


def main() -> None:
    given = command_line().parse_args()
    options = read_options(given)
    if os.geteuid() != 0:
        sys.exit("cannot create network namespaces; run this as root")
    # An exception stops the nodes, and the default action of the signal would not.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    columns = []
    for count in given.devices:
        with work_folder(given.keep, count) as folder, closing(Fleet(options, count, folder)) as fleet:
            (measure_mqtt if options.layout == "mqtt" else measure_sleep if options.syncs else measure_nodes)(fleet)
            columns.append(fleet.figures)
    print(f"| {options.layout}; devices: | {' | '.join(map(str, given.devices))} |")
    print("|---|" + "--:|" * len(columns))
    for what in columns[0]:
        print(f"| {what} | {' | '.join(figures[what] for figures in columns)} |")


if __name__ == "__main__":
    main()
