"""Performs the steps of operations in an event loop of asyncio."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine
from contextlib import aclosing
from functools import wraps
from typing import Any, Concatenate, ParamSpec, TypeVar

import httpx

from . import _adding, _files, _history, _import, _reads, _watch, _writes
from ._base import BaseClient
from ._nodes import Nodes
from ._steps import Block, Emit, Items, Pause, Receive, Send, Step, Steps, Upload, emit_result

P = ParamSpec("P")
T = TypeVar("T")


async def _pieces(upload: Upload) -> AsyncIterator[bytes]:
    offset = 0
    while offset < upload.size_bytes:
        piece = await asyncio.to_thread(upload.read, offset)
        yield piece
        offset += len(piece)
        upload.report(offset)


class _Performer:
    """The open response of one operation."""

    def __init__(self, http: httpx.AsyncClient) -> None:
        self._http = http
        self._response: httpx.Response | None = None

    async def perform(self, step: Step) -> object:
        match step:
            case Send(method, url, headers, body, timeout):
                await self.aclose()
                content = _pieces(body) if isinstance(body, Upload) else body
                request = self._http.build_request(method, url, headers=headers, content=content, timeout=timeout)
                self._response = await self._http.send(request, stream=True)
                self._body = self._response.aiter_bytes()
                return self._response
            case Receive():
                return await anext(self._body, b"")
            case Pause(secs):
                await self.aclose()
                await asyncio.sleep(secs)
                return None
            case Block(work):
                return await asyncio.to_thread(work)

    async def aclose(self) -> None:
        if self._response is not None:
            await self._response.aclose()


async def _run(http: httpx.AsyncClient, steps: Items[T]) -> AsyncGenerator[T, None]:
    async with aclosing(_Performer(http)) as performer:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Emit):
                    yield step.item
                    step = next(steps)
                    continue
                try:
                    result = await performer.perform(step)
                except httpx.TransportError as failure:
                    step = steps.throw(failure)
                else:
                    step = steps.send(result)
        except StopIteration:
            return
        finally:
            steps.close()


def _method(
    operation: Callable[Concatenate[Nodes, P], Steps[T]],
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, T]]:
    @wraps(operation)
    async def method(client: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        steps = emit_result(operation(client._nodes, *args, **kwargs))
        [result] = [item async for item in _run(client._http, steps)]
        return result

    return method


def _iterator(
    operation: Callable[Concatenate[Nodes, P], Items[T]],
) -> Callable[Concatenate["AsyncClient", P], AsyncGenerator[T, None]]:
    @wraps(operation)
    def method(client: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> AsyncGenerator[T, None]:
        return _run(client._http, operation(client._nodes, *args, **kwargs))

    return method


class AsyncClient(BaseClient):
    """A client for asyncio, with the same methods as `Client`. The tasks of one event loop can share it."""

    def _create_pool(self, **options: Any) -> None:
        self._http = httpx.AsyncClient(**options)

    get = _method(_reads.get)
    read = _method(_reads.read)
    query = _iterator(_reads.query)
    aggregate = _method(_reads.aggregate)
    watch = _iterator(_watch.watch)
    history = _iterator(_history.history)
    conflicts = _method(_history.conflicts)
    put = _method(_writes.put)
    create = _method(_writes.create)
    patch = _method(_writes.patch)
    append = _method(_adding.append)
    increment = _method(_adding.increment)
    delete = _method(_writes.delete)
    delete_matching = _method(_writes.delete_matching)
    resolve = _method(_writes.resolve)
    move = _method(_writes.move)
    batch = _method(_writes.batch)
    import_documents = _method(_import.import_documents)
    upload = _method(_files.upload)
    download = _method(_files.download)

    async def aclose(self) -> None:
        await self._http.aclose()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
