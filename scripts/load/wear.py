#!/usr/bin/env python3
"""Measures what a device with one write a second sends to its disk in a day. README.md has the method."""

import argparse
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from loads import LoadError
from orders import Node, compact, find_program, start_node

STORED_COUNT = 10_000
WARM_UP_SECONDS = 40
# Each reading expires halfway between two writes, so that the two cannot share a commit.
READING_TTL = "20500ms"
CONNECT_SECONDS_MAX = 30


def position(second: int) -> str:
    return compact({"position": {"lat": 50 + second / 1e4, "lon": 8.68}, "speed": second % 90})


def put_position(node: Node, second: int) -> None:
    node.call("PUT", "/documents/data/truck", position(second))


def add_reading(node: Node, second: int) -> None:
    node.call("POST", "/documents/data?prefix=truck", compact({"sensor": "cabin", "celsius": second % 30}))


Workload = tuple[str, dict[str, str], Callable[[Node, int], None]]
WORKLOADS: list[Workload] = [
    ("a position, without history", {"history": "latest"}, put_position),
    ("a position, with history", {"history": "full"}, put_position),
    ("a new reading that stays", {"history": "latest"}, add_reading),
    ("a new reading, while an old one expires", {"history": "latest", "ttl": READING_TTL}, add_reading),
]


def start_pair(stack: ExitStack, program: Path, settings: dict[str, str]) -> tuple[Node, Node]:
    """Returns a leaf with some stored documents, and its hub."""
    hub = stack.enter_context(start_node(program, HOSTNAME="hub"))
    hub.call("PUT", "/collections/data", compact(settings))
    hub.load("stored", ((f"truck:{number:06}", position(number)) for number in range(STORED_COUNT)))
    address = f"hub@127.0.0.1:{hub.variables['PEAT_IROH_BIND_PORT']}"
    rights = {"name": "truck", "own": ["data", "stored"], "peers": [address]}
    invitation = hub.call("POST", "/members/invite", compact(rights))["invitation"]
    leaf = stack.enter_context(start_node(program, HOSTNAME="truck", PEAT_FORMATION_SECRET=invitation))
    if not leaf.call("GET", f"/sync?wait_ms={CONNECT_SECONDS_MAX * 1000}")["in_sync"]:
        raise LoadError("a leaf is not in sync with its hub")
    return leaf, hub


def measure(program: Path, seconds: int) -> None:
    with ExitStack() as stack:
        pairs = [start_pair(stack, program, settings) for _, settings, _ in WORKLOADS]
        began, before = time.monotonic(), {}
        for second in range(WARM_UP_SECONDS + seconds):
            if second == WARM_UP_SECONDS:
                before = {node: node.written_bytes() for pair in pairs for node in pair}
            for (leaf, _), (_, _, write) in zip(pairs, WORKLOADS, strict=True):
                write(leaf, second)
            time.sleep(max(0.0, began + second + 1 - time.monotonic()))
        print("| each second | leaf, GB a day | its hub, GB a day |\n|---|--:|--:|")
        for pair, (name, _, _) in zip(pairs, WORKLOADS, strict=True):
            days = [f"{(node.written_bytes() - before[node]) * 86_400 / seconds / 1e9:.2f}" for node in pair]
            print(f"| {name} | {' | '.join(days)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=900, help="length of the measurement; default: 900")
    seconds = parser.parse_args().seconds
    if seconds < 1:
        sys.exit("--seconds must be at least 1")
    try:
        measure(find_program(), seconds)
    except LoadError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
