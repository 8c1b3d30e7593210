"""Performs the steps of operations in the calling thread."""

import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import wraps
from typing import Any, Concatenate, ParamSpec, TypeVar

import httpx

from . import _adding, _files, _history, _import, _reads, _watch, _writes
from ._base import BaseClient
from ._nodes import Nodes
from ._steps import Block, Emit, Items, Pause, Receive, Send, Step, Steps, Upload, emit_result

P = ParamSpec("P")
T = TypeVar("T")


def _pieces(upload: Upload) -> Iterator[bytes]:
    offset = 0
    while offset < upload.size_bytes:
        piece = upload.read(offset)
        yield piece
        offset += len(piece)
        upload.report(offset)


class _Performer:
    """The open response of one operation."""

    def __init__(self, http: httpx.Client) -> None:
        self._http = http
        self._response: httpx.Response | None = None

    def perform(self, step: Step) -> object:
        match step:
            case Send(method, url, headers, body, timeout):
                self.close()
                content = _pieces(body) if isinstance(body, Upload) else body
                request = self._http.build_request(method, url, headers=headers, content=content, timeout=timeout)
                self._response = self._http.send(request, stream=True)
                self._body = self._response.iter_bytes()
                return self._response
            case Receive():
                return next(self._body, b"")
            case Pause(secs):
                self.close()
                time.sleep(secs)
                return None
            case Block(work):
                return work()

    def close(self) -> None:
        if self._response is not None:
            self._response.close()


def _run(http: httpx.Client, steps: Items[T]) -> Generator[T, None, None]:
    with closing(steps), closing(_Performer(http)) as performer:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Emit):
                    yield step.item
                    step = next(steps)
                    continue
                try:
                    result = performer.perform(step)
                except httpx.TransportError as failure:
                    step = steps.throw(failure)
                else:
                    step = steps.send(result)
        except StopIteration:
            return


def _method(operation: Callable[Concatenate[Nodes, P], Steps[T]]) -> Callable[Concatenate["Client", P], T]:
    @wraps(operation)
    def method(client: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        [result] = _run(client._http, emit_result(operation(client._nodes, *args, **kwargs)))
        return result

    return method


def _iterator(
    operation: Callable[Concatenate[Nodes, P], Items[T]],
) -> Callable[Concatenate["Client", P], Generator[T, None, None]]:
    @wraps(operation)
    def method(client: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return _run(client._http, operation(client._nodes, *args, **kwargs))

    return method


class Client(BaseClient):
    """A blocking client. Several threads can share it."""

    def _create_pool(self, **options: Any) -> None:
        self._http = httpx.Client(**options)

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

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
