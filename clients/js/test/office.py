"""The office service of checklists.test.js.

It writes numbers that JavaScript cannot reproduce, and checks that they remain exact. Its arguments are the URL of a
collection and a token. It answers each line of JSON on its input with one line of JSON.
"""

import json
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

Document = dict[str, Any]
URL, TOKEN = sys.argv[1:]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
PRECONDITION_FAILED = 412

# The numbers that each item must have, by document and item.
written: dict[tuple[str, str], Document] = {}


def call(method: str, name: str, body: Document | None = None, version: str | None = None) -> Document:
    headers = {"authorization": f"Bearer {TOKEN}", "content-type": "application/json"}
    if version:
        headers["if-match"] = f'"{version}"'
    data = None if body is None else json.dumps(body).encode()
    with OPENER.open(urllib.request.Request(f"{URL}/{name}", data, headers, method=method)) as response:
        answer: Document = json.load(response)
    return answer


def change(name: str, edit: Callable[[Document], object]) -> None:
    """Edits the present document, and starts over if a phone was faster."""
    while True:
        stored = call("GET", name)
        edit(stored["document"])
        try:
            call("PUT", name, stored["document"], stored["version"])
        except urllib.error.HTTPError as error:
            if error.code != PRECONDITION_FAILED:
                raise
        else:
            return


def new_item(name: str, item: str, step: int) -> Document:
    written[name, item] = {"price": float(step), "serial": 2**60 + 2 * step + 1, "discount": -0.0}
    return {"id": item, **written[name, item]}


def create(name: str, step: int) -> None:
    spares = [{"id": f"spare{number}"} for number in range(8)]
    items = [new_item(name, item, step) for item in ("roof", "stairs", "door")]
    call("PUT", name, {"items": spares + items, "visits": {"$counter": 0}, "log": {"$text": ""}, "locked": False})


def add(name: str, step: int) -> None:
    item = new_item(name, f"part{step}", step)
    change(name, lambda document: document["items"].insert(step % len(document["items"]), item))


def reprice(name: str, step: int) -> None:
    items = [item for owner, item in written if owner == name]
    chosen = items[step % len(items)]
    price = written[name, chosen]["price"] = step + step % 2 / 2
    change(name, lambda document: [item.update(price=price) for item in document["items"] if item["id"] == chosen])


def remove(name: str, _step: int) -> None:
    """Removes an item that nobody edits, which shifts the later ones."""

    def edit(document: Document) -> None:
        for spare in [item for item in document["items"] if item["id"].startswith("spare")][:1]:
            document["items"].remove(spare)

    change(name, edit)


def lock(name: str, _step: int) -> None:
    change(name, lambda document: document.update(locked=True))


def unlock(name: str, _step: int) -> None:
    change(name, lambda document: document.update(locked=False))


def audit(name: str, _step: int) -> list[str]:
    """Returns the numbers that differ from those written, in value or in type."""
    items = {item["id"]: item for item in call("GET", name)["document"]["items"]}
    return [
        f"{item}.{field} is {items.get(item, {}).get(field)!r} instead of {number!r}"
        for (owner, item), numbers in written.items()
        for field, number in numbers.items()
        if owner == name and repr(items.get(item, {}).get(field)) != repr(number)
    ]


COMMANDS = {command.__name__: command for command in (create, add, reprice, remove, lock, unlock, audit)}
for line in sys.stdin:
    command, name, step = json.loads(line)
    print(json.dumps(COMMANDS[command](name, step)), flush=True)
