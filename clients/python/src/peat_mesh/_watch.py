"""Follows a live query across broken connections, restarts and nodes."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

import httpx

from ._json import Document, encode, without_none
from ._limits import STREAM_SILENCE_SECS_MAX
from ._nodes import Nodes, Request
from ._reads import _joined
from ._retry import FAILURES, Attempts
from ._sse import Parser
from ._steps import Emit, Items, Receive

ACTIONS = ("enter", "update", "leave", "live", "reset")


@dataclass(frozen=True)
class Event:
    """A change in the result of a query. After `reset`, discard all documents, because a new snapshot follows."""

    action: Literal["enter", "update", "leave", "live", "reset"]
    id: str = ""
    """Empty for `live` and `reset`."""
    document: Document | None = None
    """Only set for `enter` and `update`."""
    version: str | None = None
    cursor: str | None = None
    """Pass this as `since` to resume after this event. It is `None` from the start of a snapshot until `live`."""
    has_conflicts: bool | None = None
    """Only set for `enter` and `update`, if you pass `conflicts=True`."""
    erased: bool = False
    """For `leave`, whether an admin has erased the document. If so, also remove anything that you derived from it."""
    index: int | None = None
    """The document's new position in your list. Only set for `enter` and `update`, if you pass `order` or `limit`."""


def watch(
    nodes: Nodes,
    collection: str,
    filter: str | None = None,
    *,
    args: Mapping[str, Any] | None = None,
    prefix: str | None = None,
    order: str | Sequence[str] | None = None,
    limit: int | None = None,
    since: str | None = None,
    conflicts: bool = False,
    retry_secs: float = math.inf,
) -> Items[Event]:
    """Yields the documents that match, then `live`, and then each change. Reconnects and resumes automatically.

    With `order` or `limit`, the watch covers only the first documents of the result, and yields `live` after each group
    of changes.
    """
    params = without_none({"collection": collection, "snapshot": "true", "filter": filter, "prefix": prefix})
    params |= {f"args.{name}": encode(value).decode() for name, value in (args or {}).items()}
    params |= without_none({"conflicts": conflicts or None, "order": _joined(order), "limit": limit})
    request = Request("GET", "/events", media_type="text/event-stream", silence_secs_min=STREAM_SILENCE_SECS_MAX)
    attempts = Attempts(nodes, request, retry_secs)
    cursor = since
    is_caller_empty = since is None
    while True:
        request.params = params | without_none({"since": cursor})
        returns_count = nodes.returns_count
        try:
            yield from nodes.send(attempts.url, request)
            if cursor is None and not is_caller_empty:
                # A snapshot broke off. The next one would not tell which of its documents have left since.
                is_caller_empty = True
                yield Emit(Event("reset"))
            parser = Parser()
            while piece := (yield Receive()):
                for fields in parser.feed(piece):
                    data = json.loads(fields.get("data") or "{}")
                    action = data.get("action")
                    # The old cursor must go at a reset: its node would continue a copy that the caller has discarded.
                    cursor = None if action == "reset" else fields.get("id", cursor)
                    if "id" in fields and action != "reset":
                        attempts.succeed()
                    if action in ACTIONS:
                        is_caller_empty = action == "reset"
                        content = (data.get("id", ""), data.get("document"), data.get("version"))
                        details = (data.get("has_conflicts"), bool(data.get("erased")), data.get("index"))
                        yield Emit(Event(action, *content, cursor, *details))
                if nodes.returns_count != returns_count and attempts.url != nodes.current:
                    # The caller must see the documents of the node that gets its writes.
                    attempts.url = nodes.current
                    break
            else:
                raise httpx.ReadError("the node has ended the stream")
        except FAILURES as failure:
            yield from attempts.recover(failure)
