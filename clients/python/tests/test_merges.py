from datetime import datetime, timedelta, timezone
from typing import TypedDict

import pytest
from peat_mesh import Client


def test_append_and_increment_create_their_fields(mesh: Client, ships: str) -> None:
    mesh.put(ships, "ada", {})
    for port in ("Kiel", "Oslo"):
        mesh.append(ships, "ada", ["log", "a/b~"], port)
        mesh.increment(ships, "ada", ["sums", "miles"], 30)
    assert mesh.get(ships, "ada") == {"log": {"a/b~": ["Kiel", "Oslo"]}, "sums": {"miles": {"$counter": 60}}}


def test_conflict_shows_in_reads_queries_and_events(mesh: Client, ships: str) -> None:
    first = mesh.put(ships, "ada", {"knots": 0})
    mesh.put(ships, "bea", {})
    for knots in (1, 2):
        mesh.patch(ships, "ada", {"knots": knots}, based_on=first.version)
    ada = mesh.read(ships, "ada", conflicts=True)
    assert ada and ada.has_conflicts
    assert [ship.has_conflicts for ship in mesh.query(ships, conflicts=True)] == [True, False]
    assert next(mesh.watch(ships, conflicts=True)).has_conflicts
    [lost] = mesh.conflicts(ships, "ada")
    assert (lost.kind, lost.field, lost.value) == ("value", "doc.knots", 3 - ada.document["knots"])
    mesh.resolve(ships, "ada", use=[lost])
    assert (mesh.get(ships, "ada"), mesh.conflicts(ships, "ada")) == ({"knots": lost.value}, [])


def test_work_for_the_old_id_is_a_conflict_after_a_move(mesh: Client, ships: str) -> None:
    first = mesh.put(ships, "kiel:ada", {"knots": 1})
    moved = mesh.move(ships, "kiel:ada", "oslo:ada", key="move-1")
    assert mesh.move(ships, "kiel:ada", "oslo:ada", key="move-1") == moved
    mesh.patch(ships, "kiel:ada", {"knots": 2}, based_on=first.version)
    [late] = mesh.conflicts(ships, moved.id)
    assert (late.kind, late.from_id, late.previous, late.value) == ("late", "kiel:ada", 1, 2)
    mesh.resolve(ships, moved.id, use=[late])
    assert mesh.get(ships, "oslo:ada") == {"knots": 2}


def test_put_to_the_old_id_says_where_the_document_has_moved(
    mesh: Client, ships: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert mesh.put(ships, "kiel:current", {"cargo": "salt"}).moved_to is None
    mesh.move(ships, "kiel:current", "oslo:current")
    assert mesh.put(ships, "kiel:current", {"cargo": "tea"}).moved_to == "oslo:current"
    [warning] = caplog.messages
    assert "has moved to oslo:current" in warning and "delete the old document" in warning
    mesh.delete(ships, "kiel:current")
    assert mesh.put(ships, "kiel:current", {"cargo": "tea"}).moved_to is None


def test_history_has_all_pages(mesh: Client, ships: str) -> None:
    versions = [mesh.put(ships, "ada", {"knots": knots}).version for knots in range(110)]
    changes = list(mesh.history(ships, "ada"))
    assert [change.version for change in changes] == versions[::-1]
    assert (changes[0].node, changes[0].fields, changes[0].at.tzinfo) == ("one", ["doc.knots"], timezone.utc)


def test_dry_run_counts_what_a_delete_removes(mesh: Client, ships: str) -> None:
    for knots in range(3):
        mesh.put(ships, str(knots), {"knots": knots})
    for dry_run, left in ((True, 3), (False, 1)):
        assert mesh.delete_matching(ships, "doc.knots > args.min", args={"min": 0}, dry_run=dry_run) == 2
        assert len(list(mesh.query(ships))) == left


def test_typed_dict_with_a_time_is_stored_and_found(mesh: Client, ships: str) -> None:
    class Ship(TypedDict):
        seen: datetime

    ship = Ship(seen=datetime(2026, 3, 1, 11, 0, 0, 123456, timezone(timedelta(hours=1))))
    mesh.put(ships, "ada", ship)
    assert mesh.get(ships, "ada") == {"seen": {"$timestamp": "2026-03-01T10:00:00.123Z"}}
    assert [found.id for found in mesh.query(ships, "doc.seen >= args.seen", args=ship)] == ["ada"]
    assert next(mesh.watch(ships, "doc.seen >= args.seen", args=ship)).id == "ada"
    with pytest.raises(ValueError, match="time zone"):
        mesh.patch(ships, "ada", Ship(seen=ship["seen"].replace(tzinfo=None)))
