"""Files on a link that breaks."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
from link import Link, answer, refusal
from peat_mesh import Client, Unavailable

Connect = Callable[..., Client]


class Stop(Exception):
    pass


def stop_after_half(done_bytes: int, size_bytes: int) -> None:
    if done_bytes > size_bytes / 2:
        raise Stop


def test_20_mb_cross_a_link_that_breaks_after_each_megabyte_for_at_most_1_3_times_their_bytes(
    connect: Connect, link: Link, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    mesh, content = connect(link.url), os.urandom(20_000_000)
    link.break_every_bytes = 1_000_000
    blob = mesh.upload(content)
    up_bytes = link.passed_bytes
    mesh.download(blob, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == content
    up, down = up_bytes / len(content), (link.passed_bytes - up_bytes) / len(content)
    with capsys.disabled():
        print(f"up: {up:.3f}, down: {down:.3f} times the bytes, {link.breaks_count} breaks")
    assert link.breaks_count >= 38 and max(up, down) <= 1.3


def test_transfers_continue_in_another_client(connect: Connect, link: Link, tmp_path: Path) -> None:
    content, target = os.urandom(3_000_000), tmp_path / "copy"
    with pytest.raises(Stop):
        connect(link.url).upload(content, progress=stop_after_half)
    blob = connect(link.url).upload(content)
    assert link.passed_bytes < 1.1 * len(content)

    with pytest.raises(Stop):
        connect(link.url).download(blob, target, progress=stop_after_half, keep_part=True)
    done: list[int] = []
    connect(link.url).download(blob, target, progress=lambda done_bytes, _: done.append(done_bytes))
    assert done[0] > len(content) / 2
    assert list(tmp_path.iterdir()) == [target] and target.read_bytes() == content


def test_two_downloads_of_a_file_do_not_share_their_part(mesh: Client, link: Link, tmp_path: Path) -> None:
    content = os.urandom(600_000)
    blob, inner = mesh.upload(content), tmp_path / "inner"
    with Client(link.url) as other:
        mesh.download(blob, tmp_path / "outer", progress=lambda *_: inner.exists() or other.download(blob, inner))
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [content, content]


@pytest.mark.parametrize("refused", [refusal(404), answer(405)], ids=["missing route", "proxy"])
def test_file_goes_in_one_request_where_tus_is_missing(connect: Connect, link: Link, refused: bytes) -> None:
    link.answers.append(refused)
    assert connect(link.url).upload(os.urandom(100_000))["size"] == 100_000
    assert b"POST /api/v1/blobs" in link.sent


def test_upload_gives_up_when_the_node_stays_away(connect: Connect, link: Link) -> None:
    with pytest.raises(Unavailable):
        connect(link.url, retry_secs=0).upload(os.urandom(1_000_000), progress=lambda *_: link.close())
