#!/usr/bin/env python3
"""Measures the disk and the traffic of readings, singly and in buckets. README.md has the method."""

import argparse
import random
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any
from uuid import uuid4

from beside_sqlite import Database
from loads import LoadError
from orders import Node, compact, find_program, start_node

VANS_COUNT = 20
FIRST_SECS = 1_772_438_400
EVERY_SECS = 10
BUCKET_READINGS_COUNT = 60
READINGS_PER_POSITION = 6
BATCH_DOCUMENTS_COUNT = 100
TRAFFIC_READINGS_COUNT = 600
# Longer than QUIC delays an acknowledgment, so that two writes share no packet.
PAUSE_SECS = 0.05
# The first seconds of a connection have traffic of their own.
SETTLE_SECS = 5
WAIT_SECS_MAX = 30

Write = tuple[str, str, dict[str, Any]]
"""A collection, an id and a document."""


def reading(van: int, step: int) -> dict[str, Any]:
    dice = random.Random(step * VANS_COUNT + van)
    return {
        "at": FIRST_SECS + step * EVERY_SECS,
        "lat": round(dice.uniform(48, 49), 5),
        "lon": round(dice.uniform(9, 10), 5),
        "speed": dice.randrange(120),
        "heading": dice.randrange(360),
        "fuel": round(dice.uniform(0, 90), 1),
        "celsius": round(dice.uniform(2, 8), 1),
    }


def id_at(van: int, step: int) -> str:
    return f"van-{van}:{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(FIRST_SECS + step * EVERY_SECS))}"


def single(van: int, step: int) -> list[Write]:
    return [("readings", id_at(van, step), reading(van, step))]


def open_bucket(van: int, step: int) -> list[Write]:
    """Returns the bucket up to this step, in the form of examples/sensors/readings.py."""
    first = step - step % BUCKET_READINGS_COUNT
    readings = [reading(van, one) for one in range(first, step + 1)]
    key = f"{id_at(van, first)}:{random.Random(id_at(van, first)).getrandbits(32):08x}"
    return [("readings", key, {name: [one[name] for one in readings] for name in readings[0]})]


def closed_bucket(van: int, step: int) -> list[Write]:
    return [] if (step + 1) % BUCKET_READINGS_COUNT else open_bucket(van, step)


def closed_bucket_and_position(van: int, step: int) -> list[Write]:
    now = reading(van, step)
    position = ("positions", f"van-{van}", {"at": now["at"], "position": {"lat": now["lat"], "lon": now["lon"]}})
    return closed_bucket(van, step) + ([] if step % READINGS_PER_POSITION else [position])


@contextmanager
def start_hub(program: Path) -> Iterator[Node]:
    with start_node(program, HOSTNAME="hub", PEAT_SITE="office") as hub:
        hub.call("PUT", "/collections/readings", '{"history":"latest","ttl":"30d"}')
        hub.call("PUT", "/collections/positions", '{"history":"latest","ttl":"1h"}')
        yield hub


def write(node: Node, writes: list[Write]) -> list[str]:
    """Returns the versions. Each write has an idempotency key, as with the Python client."""
    operations = [
        {"op": "put", "collection": collection, "id": key, "document": document, "key": uuid4().hex}
        for collection, key, document in writes
    ]
    return [one["version"] for one in node.call("POST", "/batch", compact({"operations": operations}))["results"]]


def node_disk_bytes(program: Path, writes: Iterator[Write]) -> tuple[int, int]:
    """Returns the size of the store before and after a compaction."""
    with start_hub(program) as hub:
        while batch := list(islice(writes, BATCH_DOCUMENTS_COUNT)):
            write(hub, batch)
        written = hub.disk_bytes()
        hub.call("POST", "/compact")
        return written, hub.disk_bytes()


def sqlite_disk_bytes(writes: Iterator[Write]) -> tuple[int, int]:
    with tempfile.TemporaryDirectory() as folder, closing(Database(Path(folder) / "readings.db")) as database:
        database.run("create table readings(id text primary key, doc text, ends integer)")
        database.run("create index ends on readings(ends)")
        insert = "insert into readings values (?, ?, strftime('%s') + 30 * 86400)"
        database.load(insert, [(key, compact(document)) for _, key, document in writes])
        written = database.disk_bytes()
        database.compact()
        return written, database.disk_bytes()


def traffic_bytes(program: Path, writes: list[Write]) -> int:
    """Returns the UDP payload of both directions, while a leaf makes the writes one by one."""
    with start_hub(program) as hub:
        address = f"hub@127.0.0.1:{hub.variables['PEAT_IROH_BIND_PORT']}"
        rights = {"name": "van-0", "own": ["readings", "positions"], "peers": [address]}
        invitation = hub.call("POST", "/members/invite", compact(rights))["invitation"]
        # With another site, the hub is far, as over a mobile network, so both compress.
        with start_node(program, HOSTNAME="van-0", PEAT_SITE="road", PEAT_FORMATION_SECRET=invitation) as van:
            if not van.call("GET", f"/sync?wait_ms={WAIT_SECS_MAX * 1000}")["in_sync"]:
                raise LoadError("the leaf is not in sync with its hub")
            time.sleep(SETTLE_SECS)
            before = udp_bytes(van)
            for collection, key, document in writes:
                [version] = write(van, [(collection, key, document)])
                wait_for_version(hub, f"/documents/{collection}?filter=id=='{key}'", version)
            time.sleep(SETTLE_SECS)
            return udp_bytes(van) - before


def udp_bytes(leaf: Node) -> int:
    [hub] = leaf.call("GET", "/peers")["peers"]
    return int(hub["udp_bytes_sent"] + hub["udp_bytes_received"])


def wait_for_version(hub: Node, query: str, version: str) -> None:
    deadline = time.monotonic() + WAIT_SECS_MAX
    while time.monotonic() < deadline:
        time.sleep(PAUSE_SECS)
        if any(found["version"] == version for found in hub.call("GET", query)["documents"]):
            return
    raise LoadError(f"a write has not reached the hub in {WAIT_SECS_MAX} s")


def measure(program: Path, buckets_count: int) -> None:
    """Each van fills this many buckets."""
    moments = [(van, step) for step in range(buckets_count * BUCKET_READINGS_COUNT) for van in range(VANS_COUNT)]
    singles = [one for moment in moments for one in single(*moment)]
    buckets = (one for moment in moments for one in closed_bucket(*moment))
    json_bytes = sum(len(compact(document)) for _, _, document in singles) / len(singles)
    print(f"{len(singles):,} readings of {json_bytes:.0f} B\n")
    print("| disk for a reading, B | as written | after a compaction |\n|---|--:|--:|")
    for name, sizes in (
        ("a document for each reading", node_disk_bytes(program, iter(singles))),
        (f"buckets of {BUCKET_READINGS_COUNT} readings", node_disk_bytes(program, buckets)),
        (f"SQLite {sqlite3.sqlite_version}, a row of JSON for each reading", sqlite_disk_bytes(iter(singles))),
    ):
        print(f"| {name} | {' | '.join(f'{size / len(singles):.0f}' for size in sizes)} |", flush=True)

    print("\n| the van writes | traffic for a reading, B |\n|---|--:|")
    for name, writes_at in (
        ("a document for each reading", single),
        ("the open bucket again after each reading", open_bucket),
        ("closed buckets", closed_bucket),
        ("closed buckets, and a position each minute", closed_bucket_and_position),
    ):
        writes = [one for step in range(TRAFFIC_READINGS_COUNT) for one in writes_at(0, step)]
        print(f"| {name} | {traffic_bytes(program, writes) / TRAFFIC_READINGS_COUNT:,.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--readings", type=int, default=96_000, help="for the disk; default: 96,000")
    round_count = VANS_COUNT * BUCKET_READINGS_COUNT
    buckets_count = parser.parse_args().readings // round_count
    if buckets_count < 1:
        sys.exit(f"--readings must be at least {round_count}")
    try:
        measure(find_program(), buckets_count)
    except LoadError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
