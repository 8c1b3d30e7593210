"""Remembers which ids the first node may write, so that a document which another node creates reaches it, too."""

import math
import time

from ._errors import Refused
from ._limits import PREFIX_SECS_MAX
from ._nodes import Nodes, Request, path_of
from ._retry import FAILURES, log, return_if_due
from ._steps import Steps


def prefix_for(nodes: Nodes, collection: str) -> Steps[str | None]:
    """Returns the prefix for a new id, or `None` if the first node needs none, or has never answered."""
    prefix = yield from _recall_or_ask(nodes, collection)
    if prefix is None and collection not in nodes.prefixes and nodes.current != nodes.urls[0]:
        log.warning(
            "A new id in %s has no prefix, because %s has not answered yet. If that node is a leaf, pass `prefix`",
            collection,
            nodes.urls[0],
        )
    return prefix


def _recall_or_ask(nodes: Nodes, collection: str) -> Steps[str | None]:
    yield from return_if_due(nodes)
    prefix, asked_at = nodes.prefixes.get(collection, (nodes.own_prefix, -math.inf))
    if nodes.current != nodes.urls[0] or time.monotonic() - asked_at < PREFIX_SECS_MAX:
        return prefix
    try:
        prefix = yield from _ask(nodes, collection)
        nodes.prefixes[collection] = (prefix, time.monotonic())
    except Refused:
        # The write shows the cause.
        pass
    except FAILURES:
        # Or the write would wait for the same node again.
        nodes.use(nodes.urls[1 % len(nodes.urls)])
    return prefix


def _ask(nodes: Nodes, collection: str) -> Steps[str | None]:
    rights = yield from nodes.fetch(nodes.urls[0], Request("GET", path_of("rights", collection)))
    prefixes: list[str] | None = rights.get("write_prefixes")
    if not prefixes:
        return None
    name: str = (yield from nodes.fetch(nodes.urls[0], Request("GET", "/node")))["node_id"]
    if name not in prefixes:
        return prefixes[0]
    nodes.own_prefix = name
    return name
