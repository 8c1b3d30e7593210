"""What goes in comes out."""

from datetime import date, datetime, timezone
from decimal import Decimal
from uuid import UUID

import pytest
from peat_mesh import Client, plain

NOON = datetime(2026, 3, 1, 12, tzinfo=timezone.utc)


def test_values_of_a_model_are_stored_so_that_filters_find_them(mesh: Client, ships: str) -> None:
    ship = {"built": date(1999, 1, 2), "fee": Decimal("19.90"), "ports": {"Ulm", "Kiel"}, "key": UUID(int=0)}
    mesh.put(ships, "a", ship)
    assert mesh.get(ships, "a") == {
        "built": "1999-01-02",
        "fee": 19.9,
        "ports": ["Kiel", "Ulm"],
        "key": str(UUID(int=0)),
    }
    args = {"day": date(2000, 1, 1), "fee": Decimal("19.9")}
    assert [found.id for found in mesh.query(ships, "doc.built < args.day && doc.fee == args.fee", args=args)] == ["a"]


def test_decimal_loses_no_digit(mesh: Client, ships: str) -> None:
    numbers = [
        Decimal(text) for text in ("0.1", "3", "9007199254740993", "12345678901234567890.12", "1E+400", "1E-400")
    ]
    mesh.put(ships, "a", {"numbers": numbers})
    assert [Decimal(str(number)) for number in plain(mesh.get(ships, "a"))["numbers"]] == numbers
    with pytest.raises(ValueError, match="NaN"):
        mesh.put(ships, "a", {"number": Decimal("NaN")})


def test_half_an_emoji_is_replaced(mesh: Client, ships: str) -> None:
    mesh.put(ships, "a", {"name": "a\ud83d b\ud83d\udc4d"})
    assert mesh.get(ships, "a") == {"name": "a\ufffd b\U0001f44d"}


def test_plain_document_has_no_tags_but_those_of_files(mesh: Client, ships: str) -> None:
    unchanged = {"log": [{"at": NOON}], "seal": b"\xff", "photo": {"$blob": "0" * 64, "size": 1}, "flag": None}
    mesh.put(ships, "a", {**unchanged, "trips": {"$counter": 2}, "notes": {"$text": "dry"}})
    assert plain(mesh.get(ships, "a")) == {**unchanged, "trips": 2, "notes": "dry"}
    assert plain(mesh.get(ships, "missing")) is None
