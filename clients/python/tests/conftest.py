"""Nodes, and clients of both kinds. A test that uses `connect` or `mesh` runs once with each kind."""

import asyncio
import inspect
import socket
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import ExitStack, closing
from typing import Any, cast
from uuid import uuid4

import pytest
from link import Link
from node_logs import forget_finished_logs, keep_logs
from peat_mesh import AsyncClient, Client
from processes import Node


def pytest_runtest_logstart() -> None:
    forget_finished_logs()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and (line := keep_logs(f"python-{item.name}")):
        report.sections.append(("Logs", line))
    return report


class Awaited:
    """Gives an `AsyncClient` the interface of a `Client`."""

    def __init__(self, *urls: str, **options: Any) -> None:
        self._client = AsyncClient(*urls, **options)
        self._loop = asyncio.new_event_loop()
        self._streams: list[Any] = []

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def method(*args: Any, **kwargs: Any) -> Any:
            result = getattr(self._client, name)(*args, **kwargs)
            return self._items(result) if inspect.isasyncgen(result) else self._loop.run_until_complete(result)

        return method

    def _items(self, items: AsyncIterator[Any]) -> Iterator[Any]:
        # The garbage collector would close it outside the loop.
        self._streams.append(items)
        while (item := self._loop.run_until_complete(anext(items, None))) is not None:
            yield item

    def close(self) -> None:
        for closable in [*self._streams, self._client]:
            self._loop.run_until_complete(closable.aclose())
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(tmp_path_factory.mktemp("node"), "one") as node:
        yield node


@pytest.fixture(scope="session")
def apart(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node that never gets the writes of `node`."""
    with Node(tmp_path_factory.mktemp("apart"), "two") as node:
        yield node


@pytest.fixture
def link(node: Node) -> Iterator[Link]:
    with closing(Link(node.port)) as link:
        yield link


@pytest.fixture
def dead_url() -> Iterator[str]:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture(params=[Client, Awaited], ids=["blocking", "async"])
def connect(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Client]]:
    monkeypatch.delenv("PEAT_TOKEN", raising=False)
    with ExitStack() as cleanup:
        yield lambda *urls, **options: cast(Client, cleanup.enter_context(closing(request.param(*urls, **options))))


@pytest.fixture
def mesh(connect: Callable[..., Client], node: Node) -> Client:
    return connect(node.url)


@pytest.fixture
def ships() -> str:
    """The name of a new collection."""
    return f"ships-{uuid4().hex[:12]}"
