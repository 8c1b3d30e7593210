import math
from collections.abc import Callable, Iterator
from importlib import metadata, resources
from pathlib import Path

import pytest
from peat_mesh import AcksTimeout, AsyncClient, Client, NotFound, PreconditionFailed, Record, Refused
from processes import Node


def test_wheel_is_typed_and_has_the_version_of_the_node(node: Node) -> None:
    assert resources.files("peat_mesh").joinpath("py.typed").is_file()
    assert metadata.version("peat-mesh") in node.command("--version").split()


def test_both_clients_have_the_same_methods() -> None:
    different = {name for name in set(dir(Client)) ^ set(dir(AsyncClient)) if not name.startswith("_")}
    assert different == {"close", "aclose"}


def test_document_is_written_patched_and_deleted(mesh: Client, ships: str) -> None:
    id = "a:b@c+d=e~f,g"
    mesh.put(ships, id, {"name": "Möwe", "flag": "DE"})
    mesh.patch(ships, id, {"flag": None})
    written = mesh.patch(ships, id, [{"op": "inc", "path": "/trips", "by": 2}])
    stored = mesh.read(ships, id)
    assert stored and stored.version == written.version
    assert stored.document == {"name": "Möwe", "trips": {"$counter": 2}}
    mesh.delete(ships, id)
    assert mesh.get(ships, id) is None
    with pytest.raises(NotFound):
        mesh.delete(ships, id)


def test_outdated_version_fails_a_condition_but_merges_as_a_base(mesh: Client, ships: str) -> None:
    first = mesh.put(ships, "ada", {"a": 1, "b": 1}, if_absent=True)
    second = mesh.patch(ships, "ada", {"a": 2}, if_version=first.version)
    with pytest.raises(PreconditionFailed) as failed:
        mesh.delete(ships, "ada", if_version=first.version)
    assert failed.value.version == second.version
    with pytest.raises(PreconditionFailed):
        mesh.put(ships, "ada", {}, if_absent=True)
    mesh.put(ships, "ada", {"a": 1, "b": 2}, based_on=first.version)
    assert mesh.get(ships, "ada") == {"a": 2, "b": 2}


def test_batch_with_a_failing_operation_writes_nothing(mesh: Client, ships: str) -> None:
    with pytest.raises(NotFound):
        mesh.batch(
            [
                {"op": "put", "collection": ships, "id": "ada", "document": {}},
                {"op": "delete", "collection": ships, "id": "bea"},
            ]
        )
    assert mesh.get(ships, "ada") is None


def test_writes_stay_after_a_timeout_of_acks(mesh: Client, ships: str) -> None:
    with pytest.raises(AcksTimeout):
        mesh.put(ships, "ada", {}, acks=2, acks_timeout_secs=0)
    with pytest.raises(AcksTimeout):
        mesh.batch([{"op": "put", "collection": ships, "id": "bea", "document": {}}], acks=2, acks_timeout_secs=0)
    assert [ship.id for ship in mesh.query(ships)] == ["ada", "bea"]


def test_document_with_a_ttl_leaves(mesh: Client, node: Node, ships: str) -> None:
    node.command("collection", "set", ships, "--history", "latest")
    events = mesh.watch(ships)
    assert next(events).action == "live"
    mesh.put(ships, "ada", {}, ttl_secs=0.1)
    assert next(event for event in events if event.action == "leave").id == "ada"


def test_mistakes_of_the_caller_write_nothing(mesh: Client, ships: str) -> None:
    for id in ["", ".", ".."]:
        with pytest.raises(ValueError, match="only dots"):
            mesh.delete(ships, id)
    for id in ["a/b", "a?b", "a#b"]:
        with pytest.raises(Refused) as refused:
            mesh.put(ships, id, {})
        assert refused.value.status == 400
    with pytest.raises(ValueError, match="JSON"):
        mesh.put(ships, "ada", {"knots": math.nan})
    with pytest.raises(TypeError, match="ack"):
        mesh.put(ships, "ada", {}, ack=2)  # type: ignore[call-arg]
    with pytest.raises(ValueError, match="URL"):
        Client("localhost:1")
    assert list(mesh.query(ships)) == []


def test_query_filters_orders_and_aggregates(mesh: Client, ships: str) -> None:
    mesh.batch({"op": "put", "collection": ships, "id": str(n), "document": {"n": n, "odd": n % 2}} for n in range(5))
    found = mesh.query(ships, "doc.n < args.n", args={"n": 4}, order="-doc.n", fields=["doc.n"], limit=2)
    assert [ship.document for ship in found] == [{"n": 3}, {"n": 2}]
    created = mesh.create(ships, {"odd": 1}, prefix="new")
    assert [ship.id for ship in mesh.query(ships, prefix="new")] == [created.id]
    assert mesh.aggregate(ships, "count", group="doc.odd") == [{"count": 3, "doc.odd": 0}, {"count": 3, "doc.odd": 1}]
    assert mesh.aggregate(ships, "count", group="doc.odd", order="-doc.odd", limit=1) == [{"count": 3, "doc.odd": 1}]


def test_query_without_a_match_logs_the_note(mesh: Client, ships: str, caplog: pytest.LogCaptureFixture) -> None:
    mesh.put(ships, "1", {"at": "2026-03-01T10:00:00Z"})
    assert list(mesh.query(ships, "doc.at < now()")) == []
    assert mesh.aggregate(ships, "count", filter="doc.at < now()") == [{"count": 0}]
    assert caplog.text.count("write timestamp(doc.at)") == 2


def test_polling_logs_a_typo_once_and_a_correct_filter_never(
    mesh: Client, ships: str, caplog: pytest.LogCaptureFixture
) -> None:
    mesh.put(ships, "1", {"state": "open"})
    for _ in range(3):
        assert len(list(mesh.query(ships, "!has(doc.moved_to) && !has(doc.cargo)"))) == 1
        assert list(mesh.query(ships, "doc.stat == 'open'")) == []
    notes = [record.getMessage() for record in caplog.records if record.name == "peat_mesh"]
    assert notes == [f"no match in {ships}: no examined document has doc.stat; check the spelling"]


def test_import_of_several_parts_names_its_failed_record_and_is_read_in_pages(node: Node, ships: str) -> None:
    def records() -> Iterator[Record]:
        for n in range(1010):
            yield {"collection": ships, "id": "??" if n == 1005 else str(n), "document": {}}

    progress: list[int] = []
    with Client(node.url) as mesh:
        report = mesh.import_documents(records(), progress=progress.append)
        assert (report.imported, report.failed, [error.index for error in report.errors]) == (1009, 1, [1005])
        assert progress == [1000, 1010]
        assert len({ship.id for ship in mesh.query(ships)}) == 1009
        assert len(list(mesh.query(ships, limit=1002))) == 1002


def test_token_comes_from_an_option_a_function_or_the_environment(
    connect: Callable[..., Client], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Node(tmp_path, "locked", PEAT_HTTP_ACCESS="token") as node:
        token = node.command("token", "create", "--name", "anna", "--read", "ships", "--write", "ships")
        with pytest.raises(Refused, match=r"set PEAT_TOKEN.*peat-mesh-node token create") as refused:
            next(connect(node.url).watch("ships"))
        assert refused.value.status == 401
        connect(node.url, token=token).put("ships", "ada", {})
        assert connect(node.url, token=lambda: token).get("ships", "ada") == {}
        monkeypatch.setenv("PEAT_TOKEN", token)
        assert connect(node.url).get("ships", "ada") == {}
