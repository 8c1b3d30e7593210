"""Reads the changes and the conflicts of a document."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._nodes import Nodes, Request, path_of
from ._retry import call
from ._steps import Emit, Items, Steps


@dataclass(frozen=True)
class _Origin:
    version: str
    at: datetime
    """The time of the write, according to the clock of `node`."""
    by: str | None
    node: str | None


@dataclass(frozen=True)
class Change(_Origin):
    """One write in a document's history."""

    action: str
    fields: list[str]
    """The fields that the write changed, such as `doc.status`."""


@dataclass(frozen=True)
class Conflict(_Origin):
    """A write that lost against a concurrent one, so that the document doesn't show it."""

    id: str
    kind: str
    """`value`, `moved`, `removed`, `deleted`, `doubled`, `late` or `forked`.

    `doubled` is the second copy of a list item that two nodes moved. Both `use` and `discard` remove that copy, and
    `use` gives its content to the first copy.

    `late` is an edit of an old id of a moved document. `use` applies what the writer changed.

    `forked` means that the document was also moved to the id in `value`. `use` deletes this copy.
    """
    field: str
    value: Any
    from_id: str | None = None
    """If the document has been moved, this is the id that received the write."""
    previous: Any = None
    """For a `late` conflict, this is the value before the writer changed it."""


def _origin(entry: dict[str, Any]) -> tuple[str, datetime, str | None, str | None]:
    # Python 3.10 does not read the Z.
    at = datetime.fromisoformat(entry["at"].replace("Z", "+00:00"))
    return entry["version"], at, entry.get("by"), entry.get("node")


def history(nodes: Nodes, collection: str, id: str) -> Items[Change]:
    """Yields a document's changes, newest first, and requests more pages as you need them."""
    request = Request("GET", path_of("documents", collection, id, "history"))
    while True:
        page = yield from call(nodes, request)
        for entry in page["changes"]:
            yield Emit(Change(*_origin(entry), entry["action"], entry["fields"]))
        if page.get("next") is None:
            return
        request.params["before"] = page["next"]


def conflicts(nodes: Nodes, collection: str, id: str) -> Steps[list[Conflict]]:
    """Returns the writes to a document that lost against concurrent ones."""
    answer = yield from call(nodes, Request("GET", path_of("documents", collection, id, "conflicts")))
    return [
        Conflict(
            *_origin(one),
            one["id"],
            one["kind"],
            one["field"],
            one["value"],
            one.get("from"),
            one.get("previous"),
        )
        for one in answer["conflicts"]
    ]
