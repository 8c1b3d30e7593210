import os
from collections.abc import Callable
from pathlib import Path

import pytest
from link import Link
from peat_mesh import Client, Unavailable

Connect = Callable[..., Client]
SIZE_BYTES = 600_000


def test_broken_transfers_end_with_the_whole_file(connect: Connect, link: Link, tmp_path: Path) -> None:
    mesh = connect(link.url)
    photo = tmp_path / "gate.jpg"
    photo.write_bytes(os.urandom(SIZE_BYTES))
    progress: list[tuple[int, int]] = []
    link.break_after(0)
    blob = mesh.upload(photo, progress=lambda *numbers: progress.append(numbers))
    assert blob == {"$blob": blob["$blob"], "size": SIZE_BYTES, "name": "gate.jpg", "type": "image/jpeg"}
    assert progress[0] < progress[-1] == (SIZE_BYTES, SIZE_BYTES)

    progress.clear()
    link.break_after(SIZE_BYTES // 2)
    mesh.download(blob, tmp_path / "copy.jpg", progress=lambda *numbers: progress.append(numbers))
    assert (tmp_path / "copy.jpg").read_bytes() == photo.read_bytes()
    assert b"Range: bytes=" in link.sent
    assert progress == sorted(progress) and progress[-1] == (SIZE_BYTES, SIZE_BYTES)


def test_empty_file_is_transferred(mesh: Client, tmp_path: Path) -> None:
    mesh.download(mesh.upload(b"")["$blob"], tmp_path / "empty")
    assert (tmp_path / "empty").read_bytes() == b""


def test_failed_download_leaves_its_target_alone(connect: Connect, link: Link, tmp_path: Path) -> None:
    mesh = connect(link.url, retry_secs=0)
    blob = mesh.upload(os.urandom(SIZE_BYTES))
    target = tmp_path / "map"
    target.write_text("old")
    link.break_after(SIZE_BYTES // 2, then=link.close)
    with pytest.raises(Unavailable):
        mesh.download(blob, target)
    assert list(tmp_path.iterdir()) == [target]
    assert target.read_text() == "old"


def test_file_that_shrinks_fails_its_upload(mesh: Client, tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_bytes(bytes(SIZE_BYTES))
    with pytest.raises(OSError, match="shorter"):
        mesh.upload(log, progress=lambda *_: log.write_bytes(b""))
