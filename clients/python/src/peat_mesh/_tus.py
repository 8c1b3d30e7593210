"""Sends a file in pieces, with tus. A digest of the content is the key of the upload, so any process continues it.

An upload stays at one node. So behind a load balancer that spreads requests, the file goes in one request if it can.
"""

import hashlib
import os
import time
from contextlib import suppress
from functools import partial
from typing import Any

from ._errors import ForeignAnswer, NotFound, Refused
from ._limits import (
    SPREAD_PIECE_COUNT_MAX,
    SPREAD_WHOLE_COUNT_MAX,
    STREAM_SILENCE_SECS_MAX,
    TUS_FAILURES_COUNT_MAX,
    TUS_PIECE_BYTES_MAX,
    TUS_PIECE_BYTES_MIN,
    TUS_PIECE_SECS,
    TUS_PROBES_COUNT,
    UPLOAD_PIECE_BYTES,
)
from ._nodes import Nodes, Request, path_of
from ._retry import FAILURES, TEMPORARY_STATUSES, Attempts, return_if_due
from ._steps import Block, Steps, Upload, receive_all


def _request(method: str, path: str, headers: dict[str, str], body: bytes | None = None) -> Request:
    headers = {"Tus-Resumable": "1.0.0", **headers}
    return Request(method, path, headers=headers, body=body, silence_secs_min=STREAM_SILENCE_SECS_MAX)


def whole_file(body: Upload) -> Request:
    """Returns the request that sends a file at once. The hash names a file, so a repeat is safe without a key."""
    headers = {"Content-Length": str(body.size_bytes)}
    return Request("POST", "/blobs", headers=headers, body=body, silence_secs_min=STREAM_SILENCE_SECS_MAX)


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
        self._whole_attempts_left = SPREAD_WHOLE_COUNT_MAX

    def send_rest(self, upload: dict[str, Any]) -> Steps[dict[str, Any] | None]:
        """Returns hash and size, or `None` after a failure."""
        offset, path, blob_hash = upload["offset"], path_of("uploads", upload["id"]), upload.get("hash")
        if not self._advance(offset) and self.failures_count and not blob_hash:
            # A proxy can hold back a piece until it is complete, limit its size, or pass it to another node.
            self._piece_bytes_max = self._piece_bytes
            self._nodes.sticky_urls.discard(self.attempts.url)
        try:
            if not blob_hash and self._whole_attempts_left and not (yield from self._is_sticky(path, offset)):
                return (yield from self._send_whole())
            while offset < self._body.size_bytes:
                piece = yield Block(partial(self._body.read, offset, self._piece_bytes))
                started = time.monotonic()
                blob_hash = yield from self._append(path, offset, piece)
                self._resize(2 if time.monotonic() - started < TUS_PIECE_SECS else 0.5)
                offset += len(piece)
                self._advance(offset)
        except FAILURES as failure:
            if isinstance(failure, Refused) and failure.status in (403, 507):
                self.failures_count = TUS_FAILURES_COUNT_MAX
            self._resize(0.5)
        if blob_hash:
            return {"hash": blob_hash, "size": offset}
        # If a proxy has only hidden the header with the hash, the next start returns that.
        self.failures_count += 1
        return None

    def _is_sticky(self, path: str, offset: int) -> Steps[bool]:
        """Returns whether requests reach the node that has an upload. Asking costs less than a piece that gets lost."""
        url = self.attempts.url
        try:
            for _ in range(0 if url in self._nodes.sticky_urls else TUS_PROBES_COUNT):
                if (yield from self._nodes.fetch(url, _request("GET", path, {})))["offset"] != offset:
                    return False
        except NotFound:
            return False
        self._nodes.sticky_urls.add(url)
        return True

    def _send_whole(self) -> Steps[dict[str, Any]]:
        self._whole_attempts_left -= 1
        try:
            blob: dict[str, Any] = yield from self._nodes.fetch(self.attempts.url, whole_file(self._body))
        except Refused as refusal:
            if refusal.status == 413:
                self._whole_attempts_left = 0
            raise
        self.attempts.succeed()
        return blob

    def _append(self, path: str, offset: int, piece: bytes) -> Steps[str | None]:
        """Returns the hash after the last piece. If the whole file has failed, repeats a piece that misses."""
        headers = {"Upload-Offset": str(offset), "Content-Type": "application/offset+octet-stream"}
        attempts_left = 1 if self._whole_attempts_left else SPREAD_PIECE_COUNT_MAX
        while True:
            try:
                response = yield from self._nodes.send(self.attempts.url, _request("PATCH", path, headers, piece))
            except Refused as refusal:
                attempts_left -= 1
                if refusal.status not in (404, 409) or not attempts_left:
                    raise
            else:
                yield from receive_all()
                blob_hash: str | None = response.headers.get("Peat-Blob")
                return blob_hash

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
                    removal = _request("DELETE", path_of("uploads", upload["id"]), {})
                    yield from nodes.fetch(transfer.attempts.url, removal)
            return finished
    return None
