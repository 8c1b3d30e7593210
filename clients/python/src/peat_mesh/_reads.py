"""Reads documents, one at a time or with a query."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._errors import NotFound
from ._json import Document, encode, without_none
from ._limits import LOGGED_NOTES_COUNT_MAX, PAGE_DOCUMENTS_MAX
from ._nodes import Nodes, Request, path_of
from ._retry import call, log
from ._steps import Emit, Items, Steps


@dataclass(frozen=True)
class Stored:
    """A document with its id and its version. You can pass the version as `if_version` or `based_on`."""

    id: str
    version: str
    document: Document
    has_conflicts: bool | None = None
    """Only set if you pass `conflicts=True`."""


def _stored(found: dict[str, Any]) -> Stored:
    return Stored(found["id"], found["version"], found["document"], found.get("has_conflicts"))


def _joined(names: str | Sequence[str] | None) -> str | None:
    return names if names is None or isinstance(names, str) else ",".join(names)


def _log_notes(nodes: Nodes, collection: str, answer: dict[str, Any]) -> None:
    """Tells of likely mistakes in a query. The result is an iterator or a list, which has no place for that."""
    is_empty = not answer.get("documents") and all(group.get("count") == 0 for group in answer.get("groups", ()))
    for note in answer.get("notes", ()):
        key = (collection, "groups" in answer, note)
        # A program that polls gets the same note each time.
        if key in nodes.logged_notes:
            continue
        if len(nodes.logged_notes) >= LOGGED_NOTES_COUNT_MAX:
            nodes.logged_notes.clear()
        nodes.logged_notes.add(key)
        log.warning("no match in %s: %s" if is_empty else "note on %s: %s", collection, note)


def get(nodes: Nodes, collection: str, id: str) -> Steps[Document | None]:
    """Returns a document, or `None` if it does not exist."""
    stored = yield from read(nodes, collection, id)
    return None if stored is None else stored.document


def read(nodes: Nodes, collection: str, id: str, *, conflicts: bool = False) -> Steps[Stored | None]:
    """Returns a document with its version, or `None` if it does not exist."""
    params = without_none({"conflicts": conflicts or None})
    try:
        return _stored((yield from call(nodes, Request("GET", path_of("documents", collection, id), params))))
    except NotFound:
        return None


def query(
    nodes: Nodes,
    collection: str,
    filter: str | None = None,
    *,
    args: Mapping[str, Any] | None = None,
    prefix: str | None = None,
    order: str | Sequence[str] | None = None,
    fields: str | Sequence[str] | None = None,
    limit: int | None = None,
    conflicts: bool = False,
) -> Items[Stored]:
    """Yields all documents that match, or at most `limit`, and requests more pages as you need them."""
    body: dict[str, Any] = {"collection": collection, "filter": filter, "args": dict(args or {}), "prefix": prefix}
    body |= {"order": _joined(order), "fields": _joined(fields), "conflicts": conflicts or None}
    count = 0
    after = None
    while limit is None or count < limit:
        wanted = PAGE_DOCUMENTS_MAX if limit is None else min(limit - count, PAGE_DOCUMENTS_MAX)
        content = encode(without_none({**body, "limit": wanted, "after": after}))
        page = yield from call(nodes, Request("POST", "/query", body=content))
        _log_notes(nodes, collection, page)
        for found in page["documents"]:
            yield Emit(_stored(found))
        count += len(page["documents"])
        after = page.get("next")
        if after is None:
            return


def aggregate(
    nodes: Nodes,
    collection: str,
    functions: str | Sequence[str],
    *,
    group: str | Sequence[str] | None = None,
    filter: str | None = None,
    args: Mapping[str, Any] | None = None,
    prefix: str | None = None,
    order: str | Sequence[str] | None = None,
    limit: int | None = None,
) -> Steps[list[dict[str, Any]]]:
    """Computes functions such as `count` and `avg(doc.x)`, and returns one dict of results for each group."""
    body: dict[str, Any] = {"collection": collection, "filter": filter, "args": dict(args or {}), "prefix": prefix}
    body |= {"aggregate": _joined(functions), "group": _joined(group), "order": _joined(order), "limit": limit}
    answer = yield from call(nodes, Request("POST", "/query", body=encode(without_none(body))))
    _log_notes(nodes, collection, answer)
    return list(answer["groups"])
