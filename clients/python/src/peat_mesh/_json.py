"""Documents as JSON."""

import json
from collections.abc import Mapping
from typing import Any

Document = dict[str, Any]


def encode(value: object) -> bytes:
    """Returns one line of JSON. Raises `ValueError` for NaN and infinity, which JSON does not have."""
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}


def adds_up(value: object) -> bool:
    """Returns whether a value has a list, a text or a counter, whose equal edits at two nodes can both count."""
    if isinstance(value, dict):
        return "$text" in value or "$counter" in value or any(map(adds_up, value.values()))
    return isinstance(value, list | tuple)
