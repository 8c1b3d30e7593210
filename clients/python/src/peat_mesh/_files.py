"""Uploads and downloads files, without holding them in memory."""

import io
import mimetypes
import os
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import httpx

from ._json import without_none
from ._limits import STREAM_SILENCE_SECS_MAX, TUS_PIECE_BYTES_MIN
from ._nodes import Nodes, Request, path_of
from ._part import close_unless_locked, open_part
from ._retry import FAILURES, Attempts, call, return_if_due
from ._steps import Block, Progress, Receive, Steps, Upload
from ._tus import send_in_pieces, whole_file


def upload(
    nodes: Nodes,
    source: str | os.PathLike[str] | bytes,
    *,
    name: str | None = None,
    type: str | None = None,
    progress: Progress | None = None,
) -> Steps[dict[str, Any]]:
    """Uploads a file from a path or from bytes, and returns a reference that you can store in a document.

    `name` defaults to the file's name, and the media `type` is guessed from that name. If the connection breaks, the
    upload resumes where it stopped, even in a later call with the same content.
    """
    if name is None and not isinstance(source, bytes):
        name = Path(source).name
    with io.BytesIO(source) if isinstance(source, bytes) else open(source, "rb") as file:
        body = Upload(file, file.seek(0, os.SEEK_END), progress)
        blob = (yield from send_in_pieces(nodes, body)) if body.size_bytes > TUS_PIECE_BYTES_MIN else None
        if blob is None:
            blob = yield from call(nodes, whole_file(body))
    type = type or mimetypes.guess_type(name or "")[0]
    return without_none({"$blob": blob["hash"], "size": blob["size"], "name": name, "type": type})


def download(
    nodes: Nodes,
    blob: str | dict[str, Any],
    target: str | os.PathLike[str],
    *,
    progress: Progress | None = None,
    keep_part: bool = False,
) -> Steps[None]:
    """Downloads the file with this reference or hash to `target`.

    The download goes to a hidden file next to `target`, and replaces `target` only when it is complete. If your process
    is killed, the next call resumes from the hidden file. An exception removes that file, unless you pass
    `keep_part=True`.
    """
    blob_hash = blob if isinstance(blob, str) else blob["$blob"]
    path = path_of("blobs", blob_hash)
    part, file = open_part(Path(target), blob_hash)
    with file:
        try:
            yield from _receive(nodes, path, file, progress)
            yield Block(file.flush)
            yield Block(partial(os.fsync, file.fileno()))
            close_unless_locked(file)
            part.replace(target)
        except BaseException:
            close_unless_locked(file)
            if not (keep_part and blob_hash in part.name):
                part.unlink(missing_ok=True)
            raise


def _receive(nodes: Nodes, path: str, file: BinaryIO, progress: Progress | None) -> Steps[None]:
    request = Request("GET", path, media_type="application/octet-stream", silence_secs_min=STREAM_SILENCE_SECS_MAX)
    # A proxy that compresses would change the length and the offsets.
    request.headers["Accept-Encoding"] = "identity"
    yield from return_if_due(nodes)
    attempts = Attempts(nodes, request, nodes.retry_secs)
    furthest_bytes = file.tell()
    while True:
        request.headers.pop("Range", None)
        if file.tell():
            # The last byte comes again: after a failed check of a whole file, the range would be empty.
            file.seek(-1, os.SEEK_CUR)
            request.headers["Range"] = f"bytes={file.tell()}-"
        try:
            response = yield from nodes.send(attempts.url, request)
            if response.status_code != 206:
                # A proxy can ignore the range.
                file.seek(0)
            size_bytes = file.tell() + int(response.headers.get("Content-Length", 0))
            while piece := (yield Receive()):
                yield Block(partial(file.write, piece))
                # Bytes that come again are no progress.
                if file.tell() > furthest_bytes:
                    furthest_bytes = file.tell()
                    attempts.succeed()
                if progress:
                    progress(file.tell(), size_bytes)
            if "Content-Length" not in response.headers:
                # A proxy has removed the length, so it can end a part as if it were the whole.
                size_bytes = (yield from nodes.fetch(attempts.url, Request("GET", f"{path}/status"))).get("size")
            elif (total := response.headers.get("Content-Range", "").rpartition("/")[2]).isdecimal():
                size_bytes = int(total)
            if file.tell() != size_bytes:
                raise httpx.ReadError(f"the download has ended after {file.tell()} of {size_bytes} bytes")
            file.truncate()
            return
        except FAILURES as failure:
            yield from attempts.recover(failure)
