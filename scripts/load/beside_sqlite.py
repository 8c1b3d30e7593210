#!/usr/bin/env python3
"""Gives a node and SQLite the everyday work of an app, and prints a Markdown table. README.md has the method."""

import argparse
import os
import random
import sqlite3
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from loads import LoadError
from orders import INDEXES, Node, TooSlowError, compact, disk_bytes, find_program, order, start_node, written_bytes

# Documents that are created, changed or read one by one.
SINGLES_COUNT = 1000
TRANSACTION_ROWS_COUNT = 1000
QUERY_RUNS_COUNT = 3
# The first version with the operator ->>.
SQLITE_VERSION_MIN = (3, 38)

Work = Callable[[], object]


def reading(number: int) -> tuple[str, str]:
    dice, sensor = random.Random(number), f"sensor-{number % 50}"
    values = {"temperature": dice.randint(-200, 400) / 10, "humidity": dice.randint(20, 95)}
    document = {"sensor": sensor, "at": 1_760_000_000 + number, **values, "battery": dice.randint(1, 100)}
    return f"{sensor}:{number:08}", compact(document)


class Database:
    """SQLite with durable commits, and the cache size of a node."""

    def __init__(self, path: Path) -> None:
        self.path, self.connection = path, sqlite3.connect(path, isolation_level=None)
        for pragma in "journal_mode=wal", "synchronous=full", "cache_size=-16384", "secure_delete=off":
            self.run(f"pragma {pragma}")

    def close(self) -> None:
        self.connection.close()

    def run(self, statement: str, *values: str) -> list[object]:
        """Returns the first column."""
        return [row[0] for row in self.connection.execute(statement, values).fetchall()]

    def load(self, statement: str, rows: list[tuple[str, str]]) -> None:
        for first in range(0, len(rows), TRANSACTION_ROWS_COUNT):
            self.run("begin")
            self.connection.executemany(statement, rows[first : first + TRANSACTION_ROWS_COUNT])
            self.run("commit")

    def disk_bytes(self) -> int:
        self.run("pragma wal_checkpoint(truncate)")
        return disk_bytes(self.path.parent.glob(f"{self.path.name}*"))

    def compact(self) -> None:
        self.run("vacuum")
        self.run("pragma wal_checkpoint(truncate)")

    def backup(self, path: Path) -> None:
        with closing(sqlite3.connect(path)) as target:
            self.connection.backup(target)


def own_cpu_ms(work: Work) -> float:
    before = time.process_time()
    work()
    return (time.process_time() - before) * 1000


def row(name: str, ours: float, theirs: float) -> None:
    figures = " | ".join(f"{value:,.0f}" if value >= 100 else f"{value:.2f}" for value in (ours, theirs))
    print(f"| {name} | {figures} | {ours / max(theirs, 1e-9):.1f} |", flush=True)


@dataclass
class Comparison:
    node: Node
    database: Database
    # The queries whose answers differ.
    differing: list[str] = field(default_factory=list)

    def cpu(self, name: str, count: int, ours: Work, theirs: Work) -> None:
        row(f"{name}: CPU, µs", self.node.cpu_ms(ours) * 1000 / count, own_cpu_ms(theirs) * 1000 / count)

    def writes(self, name: str, count: int, ours: Work, theirs: Work) -> None:
        before, own_cost = self.node.written_bytes(), [0]

        def counted() -> None:
            start = written_bytes(os.getpid())
            theirs()
            own_cost[0] = written_bytes(os.getpid()) - start

        self.cpu(name, count, ours, counted)
        row(f"{name}: written, B", (self.node.written_bytes() - before) / count, own_cost[0] / count)

    def disk(self, name: str, count: int, before: tuple[int, int] = (0, 0)) -> None:
        ours, theirs = self.node.disk_bytes() - before[0], self.database.disk_bytes() - before[1]
        row(f"{name}, B", ours / count, theirs / count)

    def query(self, name: str, statement: str, **parameters: str | int) -> None:
        runs = range(QUERY_RUNS_COUNT)
        try:
            answer = self.node.find(**parameters)
            ours = statistics.median(self.node.cpu_ms(lambda: self.node.find(**parameters)) for _ in runs)
        except TooSlowError:
            print(f"| {name}, ms | gives up | | |", flush=True)
            return
        wanted = self.database.run(statement)
        row(f"{name}, ms", ours, statistics.median(own_cpu_ms(lambda: self.database.run(statement)) for _ in runs))
        if "groups" in answer:
            found = [group["count"] for group in answer["groups"]]
        else:
            found = [document["id"] for document in answer["documents"]]
        if found != wanted:
            self.differing.append(name)


def compare_writes(both: Comparison, count: int) -> None:
    node, database = both.node, both.database
    orders = [(f"o{number:08}", order(number)) for number in range(count + SINGLES_COUNT)]
    database.run("create table orders(id text primary key, doc text)")
    insert = "insert into orders values (?, json(?))"
    imported, singles = orders[:count], orders[count:]
    both.writes(
        "import an order", count, lambda: node.load("orders", imported), lambda: database.load(insert, imported)
    )
    both.disk("disk for each order", count)
    both.writes(
        "create one order",
        SINGLES_COUNT,
        lambda: [node.call("PUT", f"/documents/orders/{key}", text) for key, text in singles],
        lambda: [database.run(insert, *single) for single in singles],
    )
    keys, patch = [key for key, _ in random.Random(1).sample(orders, SINGLES_COUNT)], '{"status":"paid"}'
    both.writes(
        "change the status of any order",
        SINGLES_COUNT,
        lambda: [node.call("PATCH", f"/documents/orders/{key}", patch) for key in keys],
        lambda: [database.run("update orders set doc = json_patch(doc, ?) where id = ?", patch, key) for key in keys],
    )
    both.cpu(
        "read any order",
        SINGLES_COUNT,
        lambda: [node.call("GET", f"/documents/orders/{key}") for key in keys],
        lambda: [database.run("select doc from orders where id = ?", key) for key in keys],
    )


def compare_queries(both: Comparison, count: int) -> None:
    newest = "select id, doc from orders {} order by doc->>'created' desc limit 20"
    of_driver = "select id, doc from orders where doc->>'driver' = 'driver-7' order by +id"
    driver = "doc.driver == 'driver-7'"
    both.query("no index: the orders of one driver", of_driver, filter=driver, limit=1000)
    both.query("no index: the newest 20", newest.format(""), order="-doc.created", limit=20)
    both.query(
        "no index: the last 20 ids", "select id, doc from orders order by id desc limit 20", order="-id", limit=20
    )
    both.query("no index: count all", "select count(*) from orders", aggregate="count")
    by_depot = "select count(*), sum(doc->>'total') from orders group by doc->>'depot' order by doc->>'depot'"
    both.query("no index: count and sum by depot", by_depot, aggregate="count,sum(doc.total)", group="doc.depot")

    def index_node() -> None:
        for name in INDEXES:
            both.node.index(name)

    def index_database() -> None:
        for name, fields in INDEXES.items():
            both.database.run(f"create index {name} on orders({', '.join(f'doc->>{one!r}' for one in fields)})")

    before = both.node.disk_bytes(), both.database.disk_bytes()
    both.writes("build three indexes, for each order", count, index_node, index_database)
    both.disk("disk of these indexes, for each order", count, before)
    both.query("index: the orders of one driver", of_driver, filter=driver, limit=1000)
    both.query("index: the newest 20", newest.format(""), order="-doc.created", limit=20)
    both.query(
        "index: the newest 20 open orders of a depot",
        newest.format("where doc->>'status' = 'open' and doc->>'depot' = 'depot-3'"),
        filter="doc.status == 'open' && doc.depot == 'depot-3'",
        order="-doc.created",
        limit=20,
    )
    count_open = "select count(*) from orders where doc->>'status' = 'open'"
    both.query("index: count the open orders", count_open, filter="doc.status == 'open'", aggregate="count")
    by_status = "select count(*) from orders group by doc->>'status' order by doc->>'status'"
    both.query("index: count by status", by_status, aggregate="count", group="doc.status")


def compare_upkeep(both: Comparison, count: int, folder: Path) -> None:
    both.writes("compact, for each order", count, lambda: both.node.call("POST", "/compact"), both.database.compact)
    both.disk("disk after that, for each order", count)
    ours, theirs = folder / "backup.tar", folder / "backup.db"
    both.cpu(
        "backup, for each order",
        count,
        lambda: both.node.command("backup", str(ours)),
        lambda: both.database.backup(theirs),
    )
    row("backup, for each order: size, B", ours.stat().st_size / count, theirs.stat().st_size / count)


def compare_readings(both: Comparison, count: int) -> None:
    node, database = both.node, both.database
    readings = [reading(number) for number in range(count + SINGLES_COUNT)]
    node.call("PUT", "/collections/readings", '{"history":"latest","ttl":"30d"}')
    database.run("create table readings(id text primary key, doc text, ends integer)")
    database.run("create index ends on readings(ends)")
    insert = "insert into readings values (?, json(?), unixepoch() + 30 * 86400)"
    imported, singles = readings[:count], readings[count:]
    both.writes(
        "import a reading", count, lambda: node.load("readings", imported), lambda: database.load(insert, imported)
    )
    both.disk("disk for each reading", count)
    both.writes(
        "create one reading",
        SINGLES_COUNT,
        lambda: [node.call("PUT", f"/documents/readings/{key}", text) for key, text in singles],
        lambda: [database.run(insert, *single) for single in singles],
    )
    node.call("POST", "/compact")
    database.compact()
    both.disk("disk after a compaction, for each reading", len(readings))


def compare(program: Path, count: int, folder: Path) -> list[str]:
    """Returns the queries whose answers differ."""
    print(f"| {count:,} documents | peat-mesh | SQLite {sqlite3.sqlite_version} | ratio |\n|---|--:|--:|--:|")
    with start_node(program) as node, closing(Database(folder / "orders.db")) as database:
        orders = Comparison(node, database)
        compare_writes(orders, count)
        compare_queries(orders, count + SINGLES_COUNT)
        compare_upkeep(orders, count + SINGLES_COUNT, folder)
    with start_node(program) as node, closing(Database(folder / "readings.db")) as database:
        compare_readings(Comparison(node, database), count)
    return orders.differing


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--orders", type=int, default=20_000, help="also the number of readings; default: 20,000")
    given = parser.parse_args()
    if given.orders < 1:
        sys.exit("--orders must be at least 1")
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        sys.exit(f"this Python has SQLite {sqlite3.sqlite_version}; the comparison needs 3.38")
    try:
        with tempfile.TemporaryDirectory() as folder:
            differing = compare(find_program(), given.orders, Path(folder))
    except LoadError as error:
        sys.exit(str(error))
    if differing:
        sys.exit(f"the answers differ: {'; '.join(differing)}")


if __name__ == "__main__":
    main()
