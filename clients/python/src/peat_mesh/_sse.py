"""Parses server-sent events, as a node writes them, from pieces of any size."""

from collections.abc import Iterator

from ._errors import PeatError
from ._limits import EVENT_BYTES_MAX


class Parser:
    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, piece: bytes) -> Iterator[dict[str, str]]:
        """Yields the fields of each event that is complete now. A comment is the field with the empty name."""
        # Only the new bytes are searched, or a large event would take quadratic time.
        start = max(len(self._buffer) - 1, 0)
        self._buffer += piece
        while (end := self._buffer.find(b"\n\n", start)) >= 0:
            # `splitlines` would also split at characters that JSON allows in a string, such as U+2028.
            lines = self._buffer[:end].decode().split("\n")
            del self._buffer[: end + 2]
            start = 0
            yield {name: value.removeprefix(" ") for name, _, value in (line.partition(":") for line in lines)}
        if len(self._buffer) > EVENT_BYTES_MAX:
            raise PeatError(f"an event has more than {EVENT_BYTES_MAX} bytes; check that the URL is that of a node")
