"""A TCP link to a node that fails when a test says so."""

import json
import socket
from collections.abc import Callable
from contextlib import suppress
from threading import Thread

from ports import reserve_port

PIECE_BYTES = 65536


class Link:
    def __init__(self, node_port: int) -> None:
        self.sent = bytearray()
        """All that clients have sent."""
        self.answers: list[bytes] = []
        """Responses for the next requests, which then do not reach the node."""
        self.is_silent = False
        """Whether responses get lost, while the connection stays open."""
        self.break_every_bytes: int | None = None
        """The link cuts all connections each time that it has passed this many bytes, in both directions together."""
        self.passed_bytes = 0
        self.breaks_count = 0
        self._node_port = node_port
        self._left_bytes: int | None = None
        self._after_break: Callable[[], object] = lambda: None
        self._sockets: list[socket.socket] = []
        # Tests rely on this port rejecting connections after `close`.
        self._listener = socket.create_server(("127.0.0.1", reserve_port()))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        Thread(target=self._accept, daemon=True).start()

    def break_after(self, response_bytes: int, then: Callable[[], object] = lambda: None) -> None:
        """Breaks the connection once. With 0 bytes, the node has done its work, and the client does not know it."""
        self._left_bytes = response_bytes
        self._after_break = then

    def cut(self) -> None:
        for end in list(self._sockets):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Refuses all further connections."""
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self.cut()

    def _forward(self, piece: bytes, to: socket.socket) -> None:
        every = self.break_every_bytes
        room = every - self.passed_bytes % every if every else len(piece) + 1
        self.passed_bytes += min(room, len(piece))
        to.sendall(piece[:room])
        if room <= len(piece):
            self.breaks_count += 1
            self.cut()
            raise ConnectionAbortedError

    def _accept(self) -> None:
        with suppress(OSError), self._listener:
            while True:
                Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._node_port)) as node:
            self._sockets += [client, node]
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            Thread(target=self._pass_responses, args=[node, client], daemon=True).start()
            while piece := client.recv(PIECE_BYTES):
                self.sent += piece
                if self.answers:
                    client.sendall(self.answers.pop(0))
                    # Unread bytes would reset the connection.
                    while client.recv(PIECE_BYTES):
                        pass
                    break
                self._forward(piece, node)
            node.shutdown(socket.SHUT_RDWR)

    def _pass_responses(self, node: socket.socket, client: socket.socket) -> None:
        with suppress(OSError):
            while piece := node.recv(PIECE_BYTES):
                if self._left_bytes is not None:
                    if len(piece) > self._left_bytes:
                        client.sendall(piece[: self._left_bytes])
                        self._left_bytes = None
                        self._after_break()
                        break
                    self._left_bytes -= len(piece)
                if not self.is_silent:
                    self._forward(piece, client)
            client.shutdown(socket.SHUT_RDWR)


def answer(status: int, body: str = "<html>a proxy</html>", media_type: str = "text/html") -> bytes:
    head = f"HTTP/1.1 {status} Failed\r\nConnection: close\r\nContent-Type: {media_type}\r\nContent-Length: {len(body)}"
    return f"{head}\r\n\r\n{body}".encode()


def refusal(status: int, error: str = "no") -> bytes:
    """Returns an error as a node sends it."""
    return answer(status, json.dumps({"error": error, "status": status}), "application/json")
