"""Adds to lists and counters, so that the first items and increments of several nodes all count."""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ._errors import NotFound, PreconditionFailed, Refused
from ._limits import ADD_ATTEMPTS_MAX
from ._nodes import Nodes
from ._reads import read
from ._steps import Steps
from ._writes import ContentOptions, Written, patch

if TYPE_CHECKING:
    from typing_extensions import Unpack


def _names(field: str | Sequence[str]) -> list[str]:
    return [field] if isinstance(field, str) else list(field)


def _pointer(names: list[str]) -> str:
    return "".join("/" + name.replace("~", "~0").replace("/", "~1") for name in names)


def increment(
    nodes: Nodes, collection: str, id: str, field: str | Sequence[str], by: int = 1, **options: "Unpack[ContentOptions]"
) -> Steps[Written]:
    """Adds to a counter, and creates the counter if it doesn't exist.

    `field` is a name, or a list of names for a nested field.
    """
    return patch(nodes, collection, id, [{"op": "inc", "path": _pointer(_names(field)), "by": by}], **options)


def append(
    nodes: Nodes,
    collection: str,
    id: str,
    field: str | Sequence[str],
    item: object,
    **options: "Unpack[ContentOptions]",
) -> Steps[Written]:
    """Adds an item to a list, and creates the list if it doesn't exist.

    `field` is a name, or a list of names for a nested field.
    """
    names = _names(field)
    step = {"op": "append", "path": _pointer(names), "value": item}
    try:
        return (yield from patch(nodes, collection, id, [step], **options))
    except Refused as refusal:
        # Nodes before 0.4 do not know the step. Any other cause of this status shows again below.
        if refusal.status != 400:
            raise
    for _ in range(ADD_ATTEMPTS_MAX - 1):
        with suppress(PreconditionFailed):
            return (yield from _append_with_add(nodes, collection, id, names, item, options))
    return (yield from _append_with_add(nodes, collection, id, names, item, options))


def _append_with_add(
    nodes: Nodes, collection: str, id: str, names: list[str], item: object, options: ContentOptions
) -> Steps[Written]:
    stored = yield from read(nodes, collection, id)
    if stored is None:
        raise NotFound(f"document {collection}/{id} does not exist", 404, {})
    value: Any = stored.document
    creations: list[dict[str, Any]] = []
    for depth, name in enumerate(names, 1):
        if isinstance(value, dict) and name not in value:
            value = [] if depth == len(names) else {}
            creations.append({"op": "add", "path": _pointer(names[:depth]), "value": value})
        else:
            value = value[name] if isinstance(value, dict) else None
    if not isinstance(value, list):
        raise Refused(f"{_pointer(names)} of document {collection}/{id} is no list to append to", 422, {})
    steps = [*creations, {"op": "add", "path": _pointer([*names, "-"]), "value": item}]
    # A new list must not replace one that another client has just created.
    return (yield from patch(nodes, collection, id, steps, if_version=stored.version if creations else None, **options))
