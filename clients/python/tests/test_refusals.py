"""What a program learns about schemas and erasures."""

import httpx
import pytest
from peat_mesh import Client, Erased, Refused
from processes import Node


def test_write_that_breaks_the_schema_names_each_wrong_field(mesh: Client, node: Node, ships: str) -> None:
    schema = {"required": ["name"], "properties": {"knots": {"minimum": 0}}}
    httpx.put(f"{node.url}/api/v1/schemas/{ships}", json=schema, trust_env=False).raise_for_status()
    with pytest.raises(Refused) as single:
        mesh.put(ships, "ada", {"knots": -1})
    with pytest.raises(Refused) as batch:
        mesh.batch([{"op": "put", "collection": ships, "id": "ada", "document": {"knots": -1}}])
    [record] = mesh.import_documents([{"collection": ships, "id": "ada", "document": {"knots": -1}}]).errors
    for violations in (single.value.violations, batch.value.violations, record.violations):
        assert [(one.path, one.keyword) for one in violations] == [("/knots", "minimum"), ("/name", "required")]


def test_erasure_shows_in_a_watch_and_refuses_a_write_on_its_content(mesh: Client, node: Node, ships: str) -> None:
    for id in ("ada", "bea"):
        mesh.put(ships, id, {"knots": 1})
    events = mesh.watch(ships)
    next(event for event in events if event.action == "live")
    mesh.delete(ships, "bea")
    node.command("erase", f"{ships}/ada", "--yes")
    assert [(event.id, event.erased) for event in (next(events), next(events))] == [("bea", False), ("ada", True)]
    with pytest.raises(Erased):
        mesh.batch([{"op": "patch", "collection": ships, "id": "ada", "base": {"knots": 1}, "patch": {"knots": 2}}])
