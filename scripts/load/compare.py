#!/usr/bin/env python3
"""Compares durable writes and reads with Redis and etcd, and prints a Markdown table. README.md has the method."""

import argparse
import os
import shutil
import statistics
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from loads import WORKLOADS, Cost, LoadError
from systems import Costs, measure_etcd, measure_node, measure_redis

BUILT_PROGRAM = Path(__file__).resolve().parents[2] / "target/release/peat-mesh-node"


def command_line() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="default: 5")
    parser.add_argument("--seconds", type=int, default=5, help="length of one workload; default: 5")
    parser.add_argument("--other", type=Path, metavar="PROGRAM", help="also measures this build of the node")
    return parser


def find_systems(other: Path | None) -> dict[str, Callable[[int], Costs]]:
    systems: dict[str, Callable[[int], Costs]] = {}
    for name, program in (("peat-mesh", Path(os.environ.get("PEAT_BIN", BUILT_PROGRAM))), ("other build", other)):
        if program is None:
            continue
        if not program.is_file():
            sys.exit(f"{program} is missing; run cargo build --release, or set PEAT_BIN")
        systems[name] = partial(measure_node, program.resolve(), "all")
        systems[f"{name}, without history"] = partial(measure_node, program.resolve(), "latest")
    for name, programs, measure in (
        ("Redis, `appendfsync always`", ("redis-server", "redis-benchmark"), measure_redis),
        ("etcd", ("etcd",), measure_etcd),
    ):
        if all(map(shutil.which, programs)):
            systems[name] = measure
        else:
            print(f"left out: {name}, which needs {' and '.join(programs)} in PATH", file=sys.stderr)
    return systems


def cells(costs: list[Cost]) -> str:
    rate = statistics.median(cost.per_second for cost in costs)
    return f"{round(rate, -2):,.0f} | {statistics.median(cost.cpu_us for cost in costs):.0f}"


def main() -> None:
    given = command_line().parse_args()
    if min(given.rounds, given.seconds) < 1:
        sys.exit("--rounds and --seconds must be at least 1")
    if not shutil.which("wrk"):
        sys.exit("wrk is missing; on Debian, run apt-get install wrk")
    systems = find_systems(given.other)
    rounds: dict[str, list[Costs]] = {name: [] for name in systems}
    # In turns, so that a slow minute of the machine hits all systems.
    for number in range(given.rounds):
        for name, measure in systems.items():
            print(f"round {number + 1}: {name}", file=sys.stderr)
            try:
                rounds[name].append(measure(given.seconds))
            except LoadError as error:
                sys.exit(f"{name}: {error}")
    print("| system |", " | ".join(f"{workload}s/s | CPU, µs" for workload in WORKLOADS), "|")
    print("|---|" + "--:|--:|" * len(WORKLOADS))
    for name, results in rounds.items():
        print(f"| {name} |", " | ".join(cells([costs[workload] for costs in results]) for workload in WORKLOADS), "|")


if __name__ == "__main__":
    main()
