import asyncio
from collections.abc import Callable, Iterator
from itertools import takewhile
from pathlib import Path

import pytest
from link import Link
from peat_mesh import AsyncClient, Client, Event, PeatError, Refused
from peat_mesh._limits import EVENT_BYTES_MAX
from peat_mesh._sse import Parser
from processes import Node

Connect = Callable[..., Client]


def until_live(events: Iterator[Event]) -> list[str]:
    return [f"{event.action} {event.id}".strip() for event in takewhile(lambda event: event.action != "live", events)]


def test_watch_has_the_snapshot_and_then_the_changes(mesh: Client, ships: str) -> None:
    mesh.put(ships, "a:1", {"code": "7"})
    mesh.put(ships, "a:2", {"code": 7})
    mesh.put(ships, "b:1", {"code": "7"})
    events = mesh.watch(ships, "doc.code == args.code", args={"code": "7"}, prefix="a")
    assert until_live(events) == ["enter a:1"]
    document = {"code": "7", "note": "one\n\ntwo\u2028three"}
    version = mesh.put(ships, "a:1", document).version
    event = next(events)
    assert (event.action, event.document, event.version) == ("update", document, version)
    mesh.delete(ships, "a:1")
    assert next(events).action == "leave"


def test_watch_with_a_limit_keeps_the_first_documents(mesh: Client, ships: str) -> None:
    for name, knots in [("ada", 5), ("bea", 9), ("cleo", 1)]:
        mesh.put(ships, name, {"knots": knots})
    events = mesh.watch(ships, order="-doc.knots", limit=2)
    assert until_live(events) == ["enter bea", "enter ada"]
    mesh.put(ships, "cleo", {"knots": 7})
    left, entered, live = next(events), next(events), next(events)
    assert (left.action, left.id, entered.id, entered.index, live.action) == ("leave", "ada", "cleo", 1, "live")
    resumed = mesh.watch(ships, order="-doc.knots", limit=2, since=live.cursor)
    assert until_live(resumed) == ["reset", "enter bea", "enter cleo"]


def test_watch_resumes_after_a_crash_of_the_node(connect: Connect, tmp_path: Path) -> None:
    with Node(tmp_path, "crashing") as node:
        mesh = connect(node.url)
        mesh.put("ships", "ada", {})
        events = mesh.watch("ships")
        assert until_live(events) == ["enter ada"]
        node.kill()
        node.start()
        mesh.put("ships", "bea", {})
        assert until_live(events) == ["update bea"]


def test_new_watch_continues_at_a_saved_cursor(mesh: Client, ships: str) -> None:
    mesh.put(ships, "ada", {})
    cursor = next(event.cursor for event in mesh.watch(ships) if event.cursor)
    mesh.put(ships, "bea", {})
    assert until_live(mesh.watch(ships, since=cursor)) == ["update bea"]


def test_broken_snapshot_is_reset(connect: Connect, mesh: Client, link: Link, ships: str) -> None:
    mesh.put(ships, "ada", {})
    mesh.put(ships, "bea", {"note": "x" * 2000})
    link.break_after(1500)
    assert until_live(connect(link.url).watch(ships)) == ["enter ada", "reset", "enter ada", "enter bea"]


def test_watch_is_reset_at_another_node(connect: Connect, mesh: Client, link: Link, apart: Node, ships: str) -> None:
    mesh.put(ships, "ada", {})
    connect(apart.url).put(ships, "bea", {})
    events = connect(link.url, apart.url).watch(ships)
    assert until_live(events) == ["enter ada"]
    link.close()
    assert until_live(events) == ["reset", "enter bea"]


def test_watch_that_returns_during_a_reset_gets_all_documents(
    connect: Connect, mesh: Client, link: Link, apart: Node, ships: str
) -> None:
    mesh.put(ships, "ada", {})
    connect(apart.url).put(ships, "bea", {"note": "x" * 2000})
    other = Link(apart.port)
    other.break_after(1500, then=other.close)
    events = connect(link.url, other.url).watch(ships)
    assert until_live(events) == ["enter ada"]
    link.cut()
    assert until_live(events) == ["reset", "enter ada"]


def test_invalid_filter_ends_the_watch(mesh: Client, ships: str) -> None:
    with pytest.raises(Refused) as refused:
        next(mesh.watch(ships, "knots >"))
    assert refused.value.status == 400


def test_waiting_watch_lets_other_tasks_run_and_can_be_canceled(node: Node, ships: str) -> None:
    async def check() -> None:
        seen: asyncio.Queue[str] = asyncio.Queue()

        async def follow() -> None:
            async for event in mesh.watch(ships):
                seen.put_nowait(event.action)

        async with AsyncClient(node.url) as mesh:
            task = asyncio.create_task(follow())
            assert await seen.get() == "live"
            await mesh.put(ships, "ada", {})
            assert await seen.get() == "enter"
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert await mesh.get(ships, "ada") == {}

    asyncio.run(check())


def test_events_are_parsed_from_single_bytes_up_to_a_limit() -> None:
    parser = Parser()
    stream = "id: 1\ndata: Möwe\n\n:\n\nid: 2\n\ndata: cut".encode()
    events = [event for byte in stream for event in parser.feed(bytes([byte]))]
    assert events == [{"id": "1", "data": "Möwe"}, {"": ""}, {"id": "2"}]
    with pytest.raises(PeatError):
        list(parser.feed(bytes(EVENT_BYTES_MAX)))
