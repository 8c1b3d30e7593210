import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from link import Link, answer, refusal
from peat_mesh import Client, Operation, Refused, Unavailable
from processes import Node

Connect = Callable[..., Client]
INCREMENT: list[dict[str, Any]] = [{"op": "inc", "path": "/trips", "by": 1}]
ONCE = {"trips": {"$counter": 1}}


def test_writes_whose_responses_are_lost_count_once(connect: Connect, link: Link, ships: str) -> None:
    mesh = connect(link.url)
    link.break_after(0)
    id = mesh.create(ships, {}, prefix="a").id
    link.break_after(0)
    version = mesh.patch(ships, id, INCREMENT).version
    assert [ship.document for ship in mesh.query(ships)] == [ONCE]
    link.break_after(0)
    mesh.delete(ships, id, if_version=version)
    link.break_after(0)
    assert mesh.import_documents([{"collection": ships, "id": "bea", "document": {}}]).imported == 1
    assert link.sent.count(b"Idempotency-Key") == 8


def test_batch_counts_once_across_a_crash_of_the_node(tmp_path: Path) -> None:
    def restart() -> None:
        node.kill()
        node.start()

    with Node(tmp_path, "crashing") as node, closing(Link(node.port)) as link, Client(link.url) as mesh:
        mesh.put("ships", "ada", {})
        link.break_after(0, then=restart)
        increment: Operation = {"op": "patch", "collection": "ships", "id": "ada", "patch": INCREMENT}
        creation: Operation = {"op": "put", "collection": "ships", "id": "bea", "document": {}, "if_absent": True}
        mesh.batch([increment, creation, increment])
        assert [ship.document for ship in mesh.query("ships")] == [{"trips": {"$counter": 2}}, {}]


def test_write_that_reached_no_node_goes_to_the_next(connect: Connect, dead_url: str, node: Node, ships: str) -> None:
    connect(node.url).put(ships, "ada", {})
    mesh = connect(dead_url, node.url, retry_secs=0)
    mesh.patch(ships, "ada", INCREMENT)
    assert mesh.get(ships, "ada") == ONCE


def test_plain_write_without_response_moves_and_the_client_stays(
    connect: Connect, link: Link, apart: Node, ships: str
) -> None:
    mesh = connect(link.url, apart.url)
    link.break_after(0)
    mesh.put(ships, "ada", {"knots": 1})
    mesh.put(ships, "ada", {"knots": 2})
    assert connect(apart.url).get(ships, "ada") == {"knots": 2}
    assert link.sent.count(b"PUT ") == 1


def test_increment_without_response_never_goes_to_another_node(
    connect: Connect, link: Link, node: Node, apart: Node, ships: str
) -> None:
    connect(node.url).put(ships, "ada", {})
    connect(apart.url).put(ships, "ada", {"other": True})
    mesh = connect(link.url, apart.url, retry_secs=0.1)
    link.break_after(0, then=link.close)
    with pytest.raises(Unavailable) as failed:
        mesh.patch(ships, "ada", INCREMENT)
    assert failed.value.maybe_written_at == [link.url]
    assert mesh.get(ships, "ada") == {"other": True}

    assert failed.value.key
    direct = connect(node.url)
    direct.patch(ships, "ada", INCREMENT, key=failed.value.key)
    assert direct.get(ships, "ada") == ONCE


def test_refusal_of_a_second_node_does_not_hide_a_write_at_the_first(
    connect: Connect, link: Link, apart: Node, ships: str
) -> None:
    mesh = connect(link.url, apart.url)
    mesh.put(ships, "ada", {})
    link.break_after(0)
    mesh.patch(ships, "ada", {"knots": 1})
    assert mesh.get(ships, "ada") == {"knots": 1}


def test_node_that_lacks_the_base_leaves_the_write_to_the_next(
    connect: Connect, node: Node, apart: Node, ships: str
) -> None:
    version = connect(node.url).put(ships, "ada", {"a": 1}).version
    connect(apart.url).put(ships, "ada", {"b": 1})
    with pytest.raises(Refused) as refused:
        connect(apart.url).patch(ships, "ada", {"a": 2}, based_on=version)
    assert refused.value.status == 409
    connect(apart.url, node.url).patch(ships, "ada", {"a": 2}, based_on=version)
    assert connect(node.url).get(ships, "ada") == {"a": 2}


def test_silent_node_is_left(connect: Connect, link: Link, apart: Node, ships: str) -> None:
    connect(apart.url).put(ships, "ada", {})
    link.is_silent = True
    assert connect(link.url, apart.url, timeout_secs=0.3).get(ships, "ada") == {}


def test_status_decides_on_a_retry_and_the_text_does_not(connect: Connect, link: Link, ships: str) -> None:
    mesh = connect(link.url)
    link.answers = [refusal(503, "never try again"), answer(504)]
    mesh.put(ships, "ada", {})
    link.answers = [refusal(422, "too many requests, try again")]
    with pytest.raises(Refused):
        mesh.put(ships, "bea", {})
    assert [ship.id for ship in mesh.query(ships)] == ["ada"]


def test_write_at_a_full_node_may_exist(connect: Connect, link: Link, ships: str) -> None:
    link.answers = [refusal(507)]
    with pytest.raises(Unavailable) as failed:
        connect(link.url).put(ships, "ada", {})
    assert failed.value.maybe_written_at == [link.url]


def test_write_without_any_node_is_known_to_be_absent(connect: Connect, dead_url: str) -> None:
    with pytest.raises(Unavailable, match=dead_url) as failed:
        connect(dead_url, retry_secs=0.1).put("ships", "ada", {})
    assert failed.value.maybe_written_at == []


def test_create_keeps_the_prefix_of_the_first_node_and_the_client_returns(
    connect: Connect, node: Node, ships: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    invitation = node.command("invite", "truck-7", "--own", f"{ships},other", "--write", f"{ships}/depot")
    with Node(tmp_path, "truck-7", PEAT_FORMATION_SECRET=invitation, PEAT_START_ALONE="true") as truck:
        mesh = connect(truck.url, node.url)
        first = mesh.create(ships, {}).id
        truck.kill()
        ids = [first, mesh.create(ships, {}).id, mesh.create("other", {}).id, mesh.create(ships, {}, prefix="b").id]
        assert [id.split(":")[0] for id in ids] == ["truck-7", "truck-7", "truck-7", "b"]
        events = mesh.watch(ships)
        next(event for event in events if event.action == "live")

        truck.start()
        monkeypatch.setattr("peat_mesh._nodes.RETURN_EVERY_SECS", 0)
        monotonic = time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 31)
        # Only the truck has this document. The timeout of the test ends the wait.
        while mesh.get(ships, first) is None:
            time.sleep(0.1)
        assert [(event.action, event.id) for event in (next(events), next(events))] == [("reset", ""), ("enter", first)]


def test_create_warns_if_the_first_node_has_never_told_its_prefix(
    connect: Connect, dead_url: str, node: Node, ships: str, caplog: pytest.LogCaptureFixture
) -> None:
    connect(node.url, dead_url).create(ships, {})
    connect(dead_url, node.url).create(ships, {}, prefix="truck-7")
    assert "has no prefix" not in caplog.text
    connect(dead_url, node.url).create(ships, {})
    assert "has no prefix" in caplog.text
