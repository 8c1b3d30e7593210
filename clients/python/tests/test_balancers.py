"""Uploads behind a load balancer that spreads requests over nodes."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain, cycle, repeat
from random import Random
from threading import Thread

import pytest
from peat_mesh import Client
from processes import Node

Connect = Callable[..., Client]


class Balancer(ThreadingHTTPServer):
    def __init__(self, nodes: list[Node]) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.nodes = nodes
        self.turns: Iterator[Node] = cycle(nodes)
        self.received_bytes = 0
        self.body_bytes_max = 1 << 30
        self.passed_headers = ["Content-Type", "Peat-Blob"]


class Forwarder(BaseHTTPRequestHandler):
    server: Balancer

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.received_bytes += len(str(self.headers)) + len(body)
        if len(body) > self.server.body_bytes_max:
            self.send_error(413)
            return
        with closing(HTTPConnection("127.0.0.1", next(self.server.turns).port)) as node:
            node.request(self.command, self.path, body, dict(self.headers))
            answer = node.getresponse()
            self.send_response_only(answer.status)
            for name in self.server.passed_headers:
                if value := answer.getheader(name):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer.read())

    do_GET = do_POST = do_PATCH = forward


@pytest.fixture
def balancer(node: Node, apart: Node) -> Iterator[Balancer]:
    with Balancer([node, apart]) as balancer:
        Thread(target=balancer.serve_forever, args=[0.01], daemon=True).start()
        yield balancer
        balancer.shutdown()


def check_upload(connect: Connect, mesh: Client, balancer: Balancer, size_bytes: int) -> None:
    content = os.urandom(size_bytes)
    assert mesh.upload(content) == connect(balancer.nodes[0].url).upload(content)


@pytest.mark.parametrize("method", ["round robin", "random", "sticky at first"])
def test_uploads_cost_about_their_size(
    connect: Connect, balancer: Balancer, method: str, capsys: pytest.CaptureFixture[str]
) -> None:
    if method == "random":
        balancer.turns = map(Random(1).choice, repeat(balancer.nodes))
    elif method == "sticky at first":
        balancer.turns = chain(repeat(balancer.nodes[0], 8), balancer.turns)
    mesh, sizes = connect(balancer.url), [50_000, 300_000, 1_000_000] * 5
    for size_bytes in sizes:
        check_upload(connect, mesh, balancer, size_bytes)
    factor = balancer.received_bytes / sum(sizes)
    with capsys.disabled():
        print(f"{method}: {factor:.3f} times the bytes")
    assert factor <= 1.15


def test_file_passes_a_balancer_that_limits_requests(connect: Connect, balancer: Balancer) -> None:
    balancer.body_bytes_max = 100_000
    check_upload(connect, connect(balancer.url), balancer, 500_000)


def test_file_is_sent_once_if_a_proxy_hides_its_hash(connect: Connect, balancer: Balancer) -> None:
    balancer.turns, balancer.passed_headers = repeat(balancer.nodes[0]), ["Content-Type"]
    check_upload(connect, connect(balancer.url), balancer, 100_000)
    assert balancer.received_bytes < 110_000
