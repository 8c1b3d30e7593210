"""Adds to lists and counters, so that the first items and increments of several nodes all count."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._nodes import Nodes
from ._steps import Steps
from ._writes import ContentOptions, Written, patch

if TYPE_CHECKING:
    from typing_extensions import Unpack


def _pointer(field: str | Sequence[str]) -> str:
    names = [field] if isinstance(field, str) else field
    return "".join("/" + name.replace("~", "~0").replace("/", "~1") for name in names)


def increment(
    nodes: Nodes, collection: str, id: str, field: str | Sequence[str], by: int = 1, **options: "Unpack[ContentOptions]"
) -> Steps[Written]:
    """Adds to a counter, and creates the counter if it doesn't exist.

    `field` is a name, or a list of names for a nested field.
    """
    return patch(nodes, collection, id, [{"op": "inc", "path": _pointer(field), "by": by}], **options)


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
    return patch(nodes, collection, id, [{"op": "append", "path": _pointer(field), "value": item}], **options)
