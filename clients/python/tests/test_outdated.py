"""Nodes before 0.7, and the proxies and caches that must not be mistaken for them."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
from link import Link
from peat_mesh import Client, NotFound, OutdatedNode
from processes import Node

Connect = Callable[..., Client]
INFO = "/api/v1/node"


class Proxy(ThreadingHTTPServer):
    """Rewrites `Content-Type`, and drops all other headers."""

    def __init__(self, node: Node) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.node = node
        self.paths: list[str] = []
        self.version: str | None = None
        """Replaces the version of the node."""
        self.is_cached = False
        """Whether the uptime of the node stands still."""


class Forwarder(BaseHTTPRequestHandler):
    server: Proxy

    def forward(self) -> None:
        path = self.path.partition("?")[0]
        self.server.paths.append(path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with closing(HTTPConnection("127.0.0.1", self.server.node.port)) as node:
            node.request(self.command, self.path, body, {"Content-Type": self.headers.get("Content-Type", "")})
            answer = node.getresponse()
            content = answer.read()
        if path == INFO and self.server.version:
            uptime_secs = 1 if self.server.is_cached else int(time.monotonic())
            content = json.dumps({"version": self.server.version, "uptime_secs": uptime_secs}).encode()
        self.send_response_only(answer.status)
        self.send_header("Content-Type", "application/json; charset=utf-8")
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_PATCH = forward


@pytest.fixture
def proxy(node: Node) -> Iterator[Proxy]:
    with Proxy(node) as proxy:
        Thread(target=proxy.serve_forever, args=[0.01], daemon=True).start()
        yield proxy
        proxy.shutdown()


def test_supported_node_is_not_asked_for_its_version(connect: Connect, link: Link, ships: str) -> None:
    mesh = connect(link.url)
    mesh.put(ships, "ada", {})
    assert (mesh.get(ships, "bea"), mesh.get(ships, "ada")) == (None, {})
    assert next(connect(link.url).watch(ships)).id == "ada"
    assert INFO.encode() not in link.sent


def test_node_behind_a_proxy_that_rewrites_headers_is_asked_once(connect: Connect, proxy: Proxy, ships: str) -> None:
    mesh = connect(proxy.url)
    for knots in (1, 2):
        mesh.put(ships, "ada", {"knots": knots})
        assert mesh.get(ships, "ada") == {"knots": knots}
    with pytest.raises(NotFound):
        mesh.patch(ships, "bea", {})
    assert proxy.paths.count(INFO) == 1


def test_outdated_node_is_named_and_works_after_its_upgrade(
    connect: Connect, proxy: Proxy, node: Node, ships: str
) -> None:
    connect(node.url).put(ships, "ada", {})
    proxy.version = "0.6.0"
    mesh = connect(proxy.url)
    with pytest.raises(OutdatedNode, match=r"version 0\.6\.0; upgrade it to 0\.7 or later"):
        mesh.get(ships, "ada")
    with pytest.raises(OutdatedNode) as failed:
        mesh.append(ships, "ada", "ports", "Kiel")
    assert failed.value.key and failed.value.maybe_written_at == []
    proxy.version = "0.10.0"
    mesh.append(ships, "ada", "ports", "Kiel", key=failed.value.key)
    assert mesh.get(ships, "ada") == {"ports": ["Kiel"]}


def test_client_leaves_an_outdated_node_for_the_next(connect: Connect, proxy: Proxy, apart: Node, ships: str) -> None:
    connect(apart.url).put(ships, "ada", {})
    proxy.version = "0.6.0"
    connect(proxy.url, apart.url).increment(ships, "ada", "trips")
    assert connect(proxy.url, apart.url).get(ships, "ada") == {"trips": {"$counter": 1}}


def test_cached_version_does_not_count_permanently(
    connect: Connect, proxy: Proxy, ships: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy.version, proxy.is_cached = "0.6.0", True
    mesh = connect(proxy.url)
    with pytest.raises(OutdatedNode):
        mesh.get(ships, "ada")
    monotonic = time.monotonic
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 3)
    mesh.put(ships, "ada", {})
    assert mesh.get(ships, "ada") == {}
