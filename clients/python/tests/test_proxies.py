import time
from collections.abc import Callable
from pathlib import Path

import pytest
from link import Link, answer
from peat_mesh import Client, Refused, Unavailable
from processes import Node

Connect = Callable[..., Client]
FOREIGN = {
    **{str(status): answer(status) for status in (200, 302, 403, 404)},
    "gateway": answer(404, '{"status": 404, "error": "Not Found", "path": "/"}', "application/json"),
    "cut": answer(200, '{"id": "ada", "docu', "application/json"),
}


@pytest.mark.parametrize("name", FOREIGN)
def test_foreign_answer_means_unavailable(
    connect: Connect, link: Link, node: Node, ships: str, tmp_path: Path, name: str
) -> None:
    photo = connect(node.url).upload(b"photo")
    connect(node.url).put(ships, "ada", {"a": 1})
    link.answers = [FOREIGN[name]] * 4
    with pytest.raises(Unavailable):
        connect(link.url, retry_secs=0).get(ships, "ada")
    assert connect(link.url, node.url).get(ships, "ada") == {"a": 1}
    assert next(connect(link.url, node.url).watch(ships)).document == {"a": 1}
    connect(link.url, node.url).download(photo, tmp_path / "photo")
    assert (tmp_path / "photo").read_bytes() == b"photo"


def test_401_of_a_gateway_is_refused_after_the_other_nodes(
    connect: Connect, link: Link, node: Node, dead_url: str, ships: str
) -> None:
    link.answers = [answer(401)] * 4
    connect(link.url, node.url).put(ships, "ada", {"crew": ["anna"]})
    assert connect(node.url).get(ships, "ada") == {"crew": ["anna"]}
    for mesh in (connect(link.url), connect(link.url, dead_url, retry_secs=0)):
        with pytest.raises(Refused, match="gateway") as refused:
            mesh.get(ships, "ada")
        assert refused.value.status == 401
    with pytest.raises(Refused, match="gateway"):
        next(connect(link.url).watch(ships))


def test_401_of_a_gateway_calls_the_token_function_once_more(connect: Connect, link: Link, ships: str) -> None:
    tokens = ["expired", "", "expired", "wrong", "unused"]
    mesh = connect(link.url, token=lambda: tokens.pop(0))
    link.answers = [answer(401)]
    mesh.put(ships, "ada", {"a": 1})
    link.answers = [answer(401)] * 3
    with pytest.raises(Refused, match="gateway"):
        mesh.get(ships, "ada")
    assert tokens == ["unused"]


def test_download_that_a_proxy_ends_early_continues(connect: Connect, link: Link, tmp_path: Path) -> None:
    mesh = connect(link.url)
    photo = mesh.upload(b"a whole photo")
    head = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/octet-stream\r\n"
    link.answers = [head + b"Transfer-Encoding: chunked\r\n\r\n4\r\na wh\r\n0\r\n\r\n"]
    mesh.download(photo, tmp_path / "photo")
    assert (tmp_path / "photo").read_bytes() == b"a whole photo"


def test_limit_of_a_proxy_under_a_sub_path_is_named(connect: Connect, link: Link) -> None:
    link.answers = [answer(413)]
    with pytest.raises(Refused, match="client_max_body_size"):
        connect(f"{link.url}/mesh/").upload(b"photo")
    assert link.sent.startswith(b"POST /mesh/api/v1/blobs ")


def test_upload_that_is_refused_before_its_end_raises_the_refusal(connect: Connect, tmp_path: Path) -> None:
    with Node(tmp_path, "small", PEAT_BLOB_MAX_BYTES="100KB") as node, pytest.raises(Refused) as refused:
        connect(node.url, retry_secs=0).upload(bytes(20_000_000), progress=lambda *_: time.sleep(0.06))
    assert refused.value.status == 507
