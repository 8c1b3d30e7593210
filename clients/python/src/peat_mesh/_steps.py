"""What an operation can ask of a client. An operation is a generator that yields steps, and gets their results.

A failure of the network is raised in the generator. An operation has at most one open response, which the client
closes at the next `Send` or `Pause`, and at the end.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any, BinaryIO, Generic, TypeVar

import httpx

from ._limits import UPLOAD_PIECE_BYTES

T = TypeVar("T")

Progress = Callable[[int, int], object]
"""A function that receives the number of bytes transferred so far, and the size of the whole file."""


@dataclass(frozen=True)
class Upload:
    """A request body that each attempt reads again from its file."""

    file: BinaryIO
    size_bytes: int
    progress: Progress | None

    def read(self, offset: int, bytes_max: int = UPLOAD_PIECE_BYTES) -> bytes:
        self.file.seek(offset)
        piece = self.file.read(min(bytes_max, self.size_bytes - offset))
        if not piece:
            raise OSError("the file became shorter during its upload; upload it when it is complete")
        return piece

    def report(self, done_bytes: int) -> None:
        if self.progress:
            self.progress(done_bytes, self.size_bytes)


@dataclass(frozen=True)
class Send:
    """Sends a request. The result is the `httpx.Response`, whose body is not read yet."""

    method: str
    url: httpx.URL
    headers: dict[str, str]
    body: bytes | Upload | None
    timeout: httpx.Timeout


class Receive:
    """The result is the next piece of the open response, or `b""` at its end."""


@dataclass(frozen=True)
class Pause:
    secs: float


@dataclass(frozen=True)
class Block:
    """Calls a function that waits for the disk or a socket, and so must not run in an event loop."""

    work: Callable[[], object]


@dataclass(frozen=True)
class Emit(Generic[T]):
    """Gives an item to the caller of an operation that is an iterator."""

    item: T


Step = Send | Receive | Pause | Block
Steps = Generator[Step, Any, T]
"""An operation with one result."""
Items = Generator[Step | Emit[T], Any, None]
"""An operation that is an iterator."""


def receive_all() -> Steps[bytes]:
    pieces = []
    while piece := (yield Receive()):
        pieces.append(piece)
    return b"".join(pieces)


def emit_result(steps: Steps[T]) -> Items[T]:
    """Makes an iterator with one item of an operation, so that a client needs only one loop."""
    yield Emit((yield from steps))
