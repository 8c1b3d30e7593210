#!/usr/bin/env python3
"""Checks that a query costs what it returns, and prints Markdown tables. README.md has the method."""

import argparse
import json
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from loads import LoadError
from orders import INDEXES, Node, compact, find_program, order, start_node

# The rule of examples/field-service.
RULE = 'prefix in auth.roles || "dispatch" in auth.roles'
PAGE_COUNT = 20
FAR_PAGE = 100
SAMPLES_COUNT = 40
GROWTH = 10
GROWTH_RATIO_MAX = 2.0
OTHER_RATIO_MAX = 1.1
NEWEST, BY_ID = "the newest 20, with an index", "a page of 20 by id"
WITHOUT_INDEX: dict[str, dict[str, str | int]] = {
    "the orders of one driver": {"filter": "doc.driver == 'driver-7'", "limit": 1000},
    "the newest 20": {"order": "-doc.created", "limit": PAGE_COUNT},
    "count and sum by depot": {"aggregate": "count,sum(doc.total)", "group": "doc.depot"},
}
NEARLY_ALL: dict[str, dict[str, str | int]] = {
    "a page of nearly all orders": {"filter": "doc.status != 'cancelled'", "limit": 1000},
    "the sum of nearly all orders": {"filter": "doc.status != 'cancelled'", "aggregate": "sum(doc.total)"},
}
TEAM_RULE = "doc.teams.exists(t, t in auth.roles)"
# Each of these selects the active orders of an archive.
ACTIVE_FILTERS = [
    "doc.status != 'archived'",
    "!(doc.status in ['archived', 'cancelled'])",
    "doc.urgent",
    "!doc.done",
    "has(doc.urgent)",
    "!has(doc.driver)",
    "doc.lines.exists(l, l.sku == 'new')",
]

# Returns the CPU time of a node for one piece of work, in milliseconds.
Sample = Callable[[], float]


class Depot:
    """A node with 20 orders for each truck. Orders of about the same time lie all over the store."""

    def __init__(self, node: Node, count: int) -> None:
        self.node, self.count, self.changes_count = node, count, 0
        node.index("created")
        node.load("orders", ((self.key(number), order(number)) for number in range(count)))
        node.call("PUT", "/rules/orders", compact({"read": RULE}))
        self.token = node.command("token", "create", "--name", "truck-7", "--role", "truck-7", "--read", "orders")
        self.far = self.newest()
        for _ in range(FAR_PAGE - 2):
            self.far = self.newest(after=self.far)
        self.position = ""

    def key(self, number: int) -> str:
        return f"truck-{number % (self.count // PAGE_COUNT)}:{number:07}"

    def newest(self, **parameters: str) -> str:
        """Reads a page, and returns its cursor."""
        page = self.node.find(order="-doc.created", limit=PAGE_COUNT, **parameters)
        if len(page["documents"]) != PAGE_COUNT:
            raise LoadError(f"a page has {len(page['documents'])} orders")
        return str(page["next"])

    def follow(self, start: str) -> int:
        """Reads a live query of the phone until it has caught up. Returns the number of orders that it has got."""
        with closing(self.node.connect()) as connection:
            path = f"/api/v1/events?collection=orders&filter=true&{start}"
            connection.request("GET", path, headers={"authorization": f"Bearer {self.token}"})
            answer, count = connection.getresponse(), 0
            while answer.status == 200 and (line := answer.readline().decode()):
                name, _, value = line.strip().partition(": ")
                if name == "id":
                    self.position = value
                elif name == "data":
                    event = json.loads(value)
                    if event.get("action") == "live":
                        return count
                    count += "document" in event
        raise LoadError(f"the live query has ended with the status {answer.status}")

    def first_load(self) -> None:
        if (count := self.follow("snapshot=true")) != PAGE_COUNT:
            raise LoadError(f"the phone has got {count} orders")

    def return_ms(self) -> float:
        """Changes one order of the phone and those of ten other trucks, and lets the phone catch up."""
        self.changes_count += 1
        for number in range(7, 18):
            self.node.call("PATCH", f"/documents/orders/{self.key(number)}", compact({"stops": self.changes_count}))
        # The first query after a write moves it from the log to the tables, which is a cost of the write.
        self.node.find(limit=1)
        return self.node.cpu_ms(partial(self.follow, f"since={self.position}"))

    def samples(self) -> dict[str, Sample]:
        works: dict[str, Callable[[], object]] = {
            BY_ID: partial(self.node.find, limit=PAGE_COUNT),
            NEWEST: self.newest,
            "the hundredth page of that order": partial(self.newest, after=self.far),
            "a count without a filter": partial(self.node.find, aggregate="count"),
            "a phone's first load of its 20 orders": self.first_load,
        }
        samples: dict[str, Sample] = {name: partial(self.node.cpu_ms, work) for name, work in works.items()}
        return samples | {"its return after 11 changes": self.return_ms}


class Archive:
    """A node with 20 active orders, which are spread evenly among archived ones."""

    def __init__(self, node: Node, count: int) -> None:
        self.node = node
        for field in "status", "urgent", "done", "driver", "teams", "lines.sku", "created":
            node.index(field, field)
        active = {"status": "open", "urgent": True, "teams": ["north"], "lines": [{"sku": "new"}]}
        archived = {"status": "archived", "done": True, "driver": "bo", "teams": ["south"], "lines": [{"sku": "old"}]}
        orders = (archived if (number + 1) % (count // PAGE_COUNT) else active for number in range(count))
        node.load("orders", ((f"o{at:08}", compact({"created": at, **fields})) for at, fields in enumerate(orders)))
        node.call("PUT", "/rules/orders", compact({"read": TEAM_RULE}))
        roles = "--role", "north", "--role", "night"
        self.token = node.command("token", "create", "--name", "anna", *roles, "--read", "orders")

    def active(self, **parameters: str) -> None:
        if (count := len(self.node.find(**parameters)["documents"])) != PAGE_COUNT:
            raise LoadError(f"{parameters} has found {count} orders")

    def under_rule(self) -> None:
        admin, self.node.login = self.node.login, {"authorization": f"Bearer {self.token}"}
        self.active()
        self.node.login = admin

    def samples(self) -> dict[str, Sample]:
        works: dict[str, Callable[[], object]] = {
            **{f"`{text}`": partial(self.active, filter=text) for text in ACTIVE_FILTERS},
            f"the rule `{TEAM_RULE}`": self.under_rule,
            "the first filter, newest first": partial(self.active, filter=ACTIVE_FILTERS[0], order="-doc.created"),
            "a count with that filter": partial(self.node.find, filter=ACTIVE_FILTERS[0], aggregate="count"),
            "`min` and `max`": partial(self.node.find, aggregate="min(doc.created),max(doc.created)"),
        }
        return {name: partial(self.node.cpu_ms, work) for name, work in works.items()}


def medians(one: Sample, other: Sample, count: int) -> tuple[float, float]:
    """Samples in turns, so that a slow moment of the machine hits both."""
    pairs = [(one(), other()) if turn % 2 else (other(), one())[::-1] for turn in range(count)]
    return statistics.median(pair[0] for pair in pairs), statistics.median(pair[1] for pair in pairs)


def row(name: str, base: float, value: float, ratio_max: float) -> list[str]:
    """Prints a row, and returns its name if the value is too high."""
    print(f"| {name} | {base:,.2f} | {value:,.2f} | {value / base:.2f} |", flush=True)
    return [name] if value > base * ratio_max else []


def measure_growth(program: Path, count: int, kind: type[Depot | Archive]) -> list[str]:
    start = partial(start_node, program, PEAT_HTTP_ACCESS="token")
    with start() as small, start() as large:
        few, many = kind(small, count).samples(), kind(large, count * GROWTH).samples()
        print(f"| CPU of the node, ms | {count:,} orders | {count * GROWTH:,} orders | ratio |\n|---|--:|--:|--:|")
        costs = {name: medians(few[name], many[name], SAMPLES_COUNT) for name in few}
    missed = [miss for name, cost in costs.items() for miss in row(name, *cost, GROWTH_RATIO_MAX)]
    print()
    if NEWEST in costs:
        ratios = (f"{newest / by_id:.2f}" for newest, by_id in zip(costs[NEWEST], costs[BY_ID], strict=True))
        print(f"The newest 20 cost {' and '.join(ratios)} times as much as a page by id.\n")
    return missed


def query_ms(node: Node, parameters: dict[str, str | int]) -> float:
    return statistics.median(node.cpu_ms(partial(node.find, **parameters)) for _ in range(3))


class Clerk:
    """Writes orders one by one. Two clerks make the same writes."""

    def __init__(self, node: Node, count: int) -> None:
        self.node, self.count, self.writes_count, self.done_count = node, count, count // 20, 0

    def each_ms(self, write: Callable[[int], object]) -> float:
        def work() -> None:
            for number in range(self.done_count, self.done_count + self.writes_count):
                write(number)
            # So that no write of this round is left in the log.
            self.node.find(limit=1)

        total_ms = self.node.cpu_ms(work)
        self.done_count += self.writes_count
        return total_ms / self.writes_count

    def create(self, number: int) -> None:
        self.node.call("PUT", f"/documents/orders/o{self.count + number:08}", order(self.count + number))

    def change(self, number: int) -> None:
        key = f"o{number * 7919 % self.count:08}"
        self.node.call("PATCH", f"/documents/orders/{key}", compact({"status": f"step-{number}"}))


def measure_beside(program: Path, other: Path, count: int, rounds: int) -> list[str]:
    missed = []
    with start_node(other) as old, start_node(program) as new:
        for node in old, new:
            node.load("orders", ((f"o{number:08}", order(number)) for number in range(count)))
        print(f"| CPU of the node with {count:,} orders, ms | other build | this build | ratio |\n|---|--:|--:|--:|")
        for name, parameters in WITHOUT_INDEX.items():
            costs = medians(partial(query_ms, old, parameters), partial(query_ms, new, parameters), rounds)
            missed += row(f"no index: {name}", *costs, OTHER_RATIO_MAX)
        for node in old, new:
            for index in INDEXES:
                node.index(index)
        for name, parameters in NEARLY_ALL.items():
            costs = medians(partial(query_ms, old, parameters), partial(query_ms, new, parameters), rounds)
            missed += row(f"three indexes: {name}", *costs, OTHER_RATIO_MAX)
        clerks = Clerk(old, count), Clerk(new, count)
        for name, write in (("create an order", Clerk.create), ("change a status", Clerk.change)):
            before, after = (partial(clerk.each_ms, partial(write, clerk)) for clerk in clerks)
            missed += row(f"three indexes: {name}", *medians(before, after, rounds), OTHER_RATIO_MAX)
    return missed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--orders", type=int, default=20_000, help="the smaller size; default: 20,000")
    parser.add_argument("--rounds", type=int, default=5, help="rounds beside the other build; default: 5")
    parser.add_argument("--other", type=Path, metavar="PROGRAM", help="also compares with this build of the node")
    given = parser.parse_args()
    if given.orders < PAGE_COUNT * FAR_PAGE or given.orders % PAGE_COUNT or given.rounds < 1:
        sys.exit(f"--orders must be a multiple of {PAGE_COUNT} from {PAGE_COUNT * FAR_PAGE}, and --rounds at least 1")
    program, other, start = find_program(), given.other and find_program(given.other), time.monotonic()
    try:
        missed = measure_growth(program, given.orders, Depot) + measure_growth(program, given.orders, Archive)
        if other:
            missed += measure_beside(program, other, given.orders, given.rounds)
    except LoadError as error:
        sys.exit(str(error))
    print(f"done after {time.monotonic() - start:.0f} s", file=sys.stderr)
    if missed:
        sys.exit(f"too costly: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
