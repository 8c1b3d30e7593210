"""Documents as JSON."""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping, Set
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

Document = dict[str, Any]
Content = Mapping[str, Any]
"""A document that is written. Unlike `dict`, this type admits a `TypedDict`."""


def _number_of(value: Decimal) -> int | float | str:
    """Returns a number, which filters can compare and add; or a text, if a number would lose digits."""
    if not value.is_finite():
        raise ValueError(f"a document cannot contain the number {value}")
    if -(2**63) <= value < 2**63 and value == value.to_integral_value():
        return int(value)
    return float(value) if Decimal(repr(float(value))) == value else str(value)


def _json_of(value: object) -> object:
    match value:
        case Mapping():
            return dict(value)
        case Set():
            return _list_of(value)
        case bytes() | bytearray():
            return {"$bytes": b64encode(value).decode()}
        case Decimal():
            return _number_of(value)
        case datetime():
            return _timestamp_of(value)
        # A day has no time zone, so it is no instant.
        case date() | UUID():
            return str(value)
    raise TypeError(f"a document cannot contain a value of type {type(value).__name__}")


def _list_of(items: Set[Any]) -> list[Any]:
    """Sorts the items, because the order of a set differs between processes, and each write would move them."""
    try:
        return sorted(items)
    except TypeError:
        return sorted(items, key=repr)


def _timestamp_of(value: datetime) -> dict[str, str]:
    if value.utcoffset() is None:
        raise ValueError(f"the time {value} has no time zone; give it one, as in datetime.now(timezone.utc)")
    return {"$timestamp": value.astimezone(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")}


def encode(value: object) -> bytes:
    """Returns one line of JSON. Raises `ValueError` for NaN and infinity, which JSON does not have."""
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_json_of)
    try:
        return text.encode()
    except UnicodeEncodeError:
        # UTF-16 joins the halves of an emoji that belong together, and replaces the others.
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace").encode()


def plain(value: Any) -> Any:
    """Converts the tagged values in a document, or in a part of one, to `datetime`, `int`, `str` and `bytes`.

    Don't write the whole result back. Its counters and `$text` values would become ordinary numbers and strings, whose
    concurrent changes no longer merge.
    """
    if isinstance(value, list):
        return [plain(item) for item in value]
    if not isinstance(value, Mapping):
        return value
    match list(value.items()):
        case [("$counter", int(content)) | ("$text", str(content))]:
            return content
        case [("$bytes", str(text))]:
            return b64decode(text)
        # `datetime` has no year 0, and Python 3.10 reads no `Z`.
        case [("$timestamp", str(text))] if not text.startswith("0000"):
            return datetime.fromisoformat(text.replace("Z", "+00:00"))
    return {name: plain(member) for name, member in value.items()}


def without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}


def adds_up(value: object) -> bool:
    """Returns whether a value has a list, a text or a counter, whose equal edits at two nodes can both count."""
    if isinstance(value, Mapping):
        return "$text" in value or "$counter" in value or any(map(adds_up, value.values()))
    return isinstance(value, list | tuple | Set)
