"""Checks the requests of `follow` with the library of Standard Webhooks. tests/follow/run runs this."""

import base64
import json
import os
import re
import subprocess
import tempfile
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer

from node_logs import Log, logs_kept_on_failure
from standardwebhooks import Webhook, WebhookVerificationError

NODE = os.environ["NODE"]
PATIENCE_SECS = 90
DOCUMENT = {"customer": "Łódź\n", "total": 12.5}
# Each request gets the next of these answers.
ANSWERS = [(503, {"Retry-After": "1"}), (307, {"Location": "/moved"}), (204, {})]
requests: list[tuple[bytes, dict[str, str]]] = []


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        status, headers = ANSWERS[len(requests)]
        requests.append((self.rfile.read(int(self.headers["content-length"])), dict(self.headers)))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


def secret(length: int) -> str:
    return "whsec_" + base64.b64encode(os.urandom(length)).decode()


def start(*arguments: str, **variables: str) -> Log:
    log = Log(arguments[0] if arguments else "node")
    with log.new_run() as file:
        process = subprocess.Popen([NODE, *arguments], env={"HOME": folder, **variables}, stdout=file, stderr=file)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return log


def start_node() -> str:
    formation = subprocess.check_output([NODE, "secret"], text=True)
    log = start(
        PEAT_FORMATION_SECRET=formation,
        HOSTNAME="a",
        PEAT_DISCOVERY="none",
        PEAT_DATA_DIR=f"{folder}/node",
        PEAT_HTTP_ACCESS="open",
        PEAT_BROKER_PORT="0",
        PEAT_IROH_BIND_PORT="0",
        NO_COLOR="1",
    )
    deadline = time.monotonic() + PATIENCE_SECS
    while not (found := re.search(r"Broker listening.*?(127\.0\.0\.1:\d+)\D", log.read_text())):
        assert time.monotonic() < deadline, log.read_text()
        time.sleep(0.1)
    return f"http://{found[1]}"


def is_valid(key: str, body: bytes, headers: dict[str, str]) -> bool:
    try:
        Webhook(key).verify(body, headers)
    except WebhookVerificationError:
        return False
    return True


def main() -> None:
    node, old, new = start_node(), secret(24), secret(32)
    subprocess.check_output([NODE, "put", "orders/a", json.dumps(DOCUMENT), "--node", node], env={})
    server = cleanup.enter_context(HTTPServer(("127.0.0.1", 0), Receiver))
    server.timeout = PATIENCE_SECS
    url = f"http://127.0.0.1:{server.server_port}"
    start("follow", "orders", "--node", node, "--to", url, "--batch", "9", PEAT_FOLLOW_SIGNING_SECRET=f"{old} {new}")
    for _ in ANSWERS:
        server.handle_request()
    assert len(requests) == len(ANSWERS), requests
    for body, headers in requests:
        assert [change["document"] for change in Webhook(old).verify(body, headers)] == [DOCUMENT]
        assert is_valid(new, body, headers)
        assert not is_valid(secret(32), body, headers)
        assert not is_valid(new, body.replace(b"12.5", b"13.5"), headers)
    print("ok: both secrets verify each request, and no other secret or body does")
    assert len({headers["webhook-id"] for _, headers in requests}) == 1
    first, second, _ = (int(headers["webhook-timestamp"]) for _, headers in requests)
    assert first < second
    print("ok: a repeated request has the same id and a new time")


with logs_kept_on_failure("follow-signatures"), tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
    main()
