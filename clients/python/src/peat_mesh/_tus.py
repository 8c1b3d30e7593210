"""Sends a file in pieces, with tus. A digest of the content is the key of the upload, so any process continues it."""

import hashlib
import os
import time
from contextlib import suppress
from functools import partial
from typing import Any

from ._errors import ForeignAnswer, Refused
from ._limits import (
    STREAM_SILENCE_SECS_MAX,
    TUS_FAILURES_COUNT_MAX,
    TUS_PIECE_BYTES_MAX,
    TUS_PIECE_BYTES_MIN,
    TUS_PIECE_SECS,
    UPLOAD_PIECE_BYTES,
)
from ._nodes import Nodes, Request, path_of
from ._retry import FAILURES, TEMPORARY_STATUSES, Attempts, return_if_due
from ._steps import Block, Steps, Upload


def _request(method: str, path: str, headers: dict[str, str], body: bytes | None = None) -> Request:
    headers = {"Tus-Resumable": "1.0.0", **headers}
    return Request(method, path, headers=headers, body=body, silence_secs_min=STREAM_SILENCE_SECS_MAX)


def _digest(body: Upload) -> str:
    digest = hashlib.sha256()
    for offset in range(0, body.size_bytes, UPLOAD_PIECE_BYTES):
        digest.update(body.read(offset))
    return digest.hexdigest()


def _changed_at(body: Upload) -> int | None:
    with suppress(OSError):
        return os.fstat(body.file.fileno()).st_mtime_ns
    return None


def _rules_out_tus(failure: Exception) -> bool:
    """Returns whether a node or a proxy will not start the upload. A proxy can pass only the routes that it knows."""
    if isinstance(failure, ForeignAnswer):
        # After a gateway's 401, a newer token can help.
        return failure.status > 401 and failure.status not in TEMPORARY_STATUSES
    return isinstance(failure, Refused) and failure.status not in TEMPORARY_STATUSES


class _Transfer:
    def __init__(self, nodes: Nodes, body: Upload, start: Request) -> None:
        self.attempts = Attempts(nodes, start, nodes.retry_secs)
        self.failures_count = 0
        """Failed pieces since the last progress."""
        self._nodes = nodes
        self._body = body
        self._furthest_bytes: dict[str, int] = {}
        self._piece_bytes = UPLOAD_PIECE_BYTES
        self._piece_bytes_max = TUS_PIECE_BYTES_MAX

    def send_rest(self, upload: dict[str, Any]) -> Steps[dict[str, Any] | None]:
        """Returns the finished upload, or `None` after a failure."""
        offset, path = upload["offset"], path_of("uploads", upload["id"])
        if not self._advance(offset) and self.failures_count:
            # A proxy can hold back a piece until it is complete, or limit its size.
            self._piece_bytes_max = self._piece_bytes
        try:
            while offset < self._body.size_bytes:
                piece = yield Block(partial(self._body.read, offset, self._piece_bytes))
                headers = {"Upload-Offset": str(offset), "Content-Type": "application/offset+octet-stream"}
                started = time.monotonic()
                yield from self._nodes.fetch(self.attempts.url, _request("PATCH", path, headers, piece))
                self._resize(2 if time.monotonic() - started < TUS_PIECE_SECS else 0.5)
                offset += len(piece)
                self._advance(offset)
            if "hash" not in upload:
                upload = yield from self._nodes.fetch(self.attempts.url, _request("GET", path, {}))
        except FAILURES as failure:
            is_final = isinstance(failure, Refused) and failure.status in (403, 507)
            self.failures_count += TUS_FAILURES_COUNT_MAX if is_final else 1
            self._resize(0.5)
            return None
        return upload

    def _resize(self, factor: float) -> None:
        self._piece_bytes = min(max(int(self._piece_bytes * factor), TUS_PIECE_BYTES_MIN), self._piece_bytes_max)

    def _advance(self, offset: int) -> bool:
        """Notes what the node has, and returns whether that is progress."""
        if offset <= self._furthest_bytes.get(self.attempts.url, 0):
            return False
        self._furthest_bytes[self.attempts.url] = offset
        self.failures_count = 0
        self.attempts.succeed()
        self._body.report(offset)
        return True


def send_in_pieces(nodes: Nodes, body: Upload) -> Steps[dict[str, Any] | None]:
    """Returns hash and size. `None` means that the file must go in one request, whose answer names any refusal."""
    changed_at = _changed_at(body)
    key = yield Block(partial(_digest, body))
    start = _request("POST", "/uploads", {"Upload-Length": str(body.size_bytes), "Idempotency-Key": key})
    yield from return_if_due(nodes)
    transfer = _Transfer(nodes, body, start)
    while transfer.failures_count < TUS_FAILURES_COUNT_MAX:
        # After a failed piece, this asks the same node first, which has the pieces before.
        try:
            upload = yield from nodes.fetch(transfer.attempts.url, start)
        except FAILURES as failure:
            if _rules_out_tus(failure):
                return None
            yield from transfer.attempts.recover(failure)
            continue
        if finished := (yield from transfer.send_rest(upload)):
            if _changed_at(body) != changed_at:
                # The key may not stand for what the node has got.
                with suppress(*FAILURES):
                    removal = _request("DELETE", path_of("uploads", finished["id"]), {})
                    yield from nodes.fetch(transfer.attempts.url, removal)
            return finished
    return None
