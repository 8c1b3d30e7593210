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
    """By the clock of `node`."""
    by: str | None
    node: str | None


@dataclass(frozen=True)
class Change(_Origin):
    """One write of a document."""

    action: str
    fields: list[str]
    """Such as `doc.status`."""


@dataclass(frozen=True)
class Conflict(_Origin):
    """A write that the document does not show, because of a concurrent one."""

    id: str | None
    """`None` at nodes before 0.4, which cannot `resolve`."""
    kind: str
    """`value`, `moved`, `removed`, `deleted` or `doubled`.

    For `doubled`, both choices remove the second copy, and `use` gives its content to the first.
    After a `move`, `late` is work for an old id, of which `use` applies the difference. `forked` is a second move, to
    the id `value`; `use` deletes this copy.
    """
    field: str
    value: Any
    from_id: str | None = None
    """After a `move`, the id that has got the write."""
    previous: Any = None
    """For `late`, the value that the writer has changed."""


def _origin(entry: dict[str, Any]) -> tuple[str, datetime, str | None, str | None]:
    # Python 3.10 does not read the Z.
    at = datetime.fromisoformat(entry["at"].replace("Z", "+00:00"))
    return entry["version"], at, entry.get("by"), entry.get("node")


def history(nodes: Nodes, collection: str, id: str) -> Items[Change]:
    """Yields the changes of a document, the newest first. Requests each page when it is needed."""
    request = Request("GET", path_of("documents", collection, id, "history"))
    while True:
        page = yield from call(nodes, request)
        for entry in page["changes"]:
            yield Emit(Change(*_origin(entry), entry["action"], entry["fields"]))
        if page.get("next") is None:
            return
        request.params["before"] = page["next"]


def conflicts(nodes: Nodes, collection: str, id: str) -> Steps[list[Conflict]]:
    """Returns the writes that have lost against concurrent ones."""
    answer = yield from call(nodes, Request("GET", path_of("documents", collection, id, "conflicts")))
    return [
        Conflict(
            *_origin(one),
            one.get("id"),
            one.get("kind", "value"),
            one["field"],
            one["value"],
            one.get("from"),
            one.get("previous"),
        )
        for one in answer["conflicts"]
    ]
