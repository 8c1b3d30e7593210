"""Real nodes and a browser, for the tests of the console."""

import io
import json
import os
import re
import subprocess
import tempfile
import time
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import zxingcpp
from axe_playwright_python.sync_playwright import Axe
from node_logs import Log
from PIL import Image
from playwright.sync_api import expect
from ports import reserve_port

NODE = os.environ["NODE"]
# Nodes on a busy machine need some seconds to find out that another one is gone.
PATIENCE_MS = 60_000
PHONE = {"viewport": {"width": 390, "height": 800}, "has_touch": True}
# A text of a user, which must stay a text everywhere.
MARKUP = "<img src=x onerror=alert(1)>"
# Without a graphics card, Chromium would emulate one, which costs much more CPU than drawing directly.
FLAGS = ["--disable-gpu", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"]
# Chromium sends `hashchange` a moment after a click, so the next step of a test could still find the fields and the heading of the
# previous view. It sends `popstate` at once.
CHANGE_VIEWS_AT_ONCE = "addEventListener('popstate', () => dispatchEvent(new Event('hashchange')))"
expect.set_options(timeout=PATIENCE_MS)


@contextmanager
def program(pattern, count, *arguments, executable=NODE, **variables):
    """Runs the program, and returns the groups of `pattern` in its output after `count` lines have matched."""
    environment = {"PATH": os.environ["PATH"], "NO_COLOR": "1", **variables}
    log = Log(variables.get("HOSTNAME") or Path(executable).name)
    with log.new_run() as file:
        process = subprocess.Popen([executable, *arguments], env=environment, stdout=file, stderr=subprocess.STDOUT)
        try:
            deadline = time.monotonic() + PATIENCE_MS / 1000
            found = []
            while len(found) < count:
                found = re.findall(pattern, log.read_text())
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(log.read_text())
                time.sleep(0.1)
            yield found
        finally:
            process.terminate()
            process.wait()
            log.is_finished = True


def output(*arguments, **variables):
    """Runs a command of the program, and returns the last word that it prints."""
    return subprocess.run([NODE, *arguments], env=variables, capture_output=True, text=True, check=True).stdout.split()[-1]


class Node:
    def __init__(self, url, secret):
        self.url, self.secret = url, secret
        port = url.rsplit(":", 1)[1]
        self.admin = output("token", "create", "--name", "olga", "--admin", PEAT_FORMATION_SECRET=secret, PEAT_BROKER_PORT=port)

    def call(self, method, path, body=None, token=None):
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"authorization": f"Bearer {token or self.admin}", "content-type": "application/json"}
        with urllib.request.urlopen(urllib.request.Request(f"{self.url}/api/v1{path}", data, headers, method=method)) as response:
            return json.loads(response.read() or "null")

    def document(self, address):
        return self.call("GET", f"/documents/{address}")["document"]

    def fill(self, collection, documents):
        lines = (json.dumps({"collection": collection, "id": id, "document": document}) for id, document in documents.items())
        assert self.call("POST", "/import", "\n".join(lines).encode())["imported"] == len(documents)

    def as_peer(self):
        node = self.call("GET", "/node")
        return f"{node['node_id']}@127.0.0.1:{node['addresses'][0].rsplit(':', 1)[1]}"


@contextmanager
def node(name, peer=None, **variables):
    """Runs a node that needs tokens, in the formation of `peer` or in a new one."""
    secret = peer.secret if peer else output("secret")
    port = str(reserve_port())
    with tempfile.TemporaryDirectory() as folder:
        variables = {
            "PEAT_FORMATION_SECRET": secret, "HOSTNAME": name, "PEAT_DATA_DIR": folder, "PEAT_HTTP_ACCESS": "token",
            "PEAT_DISCOVERY": "static", "PEAT_STATIC_PEERS": peer.as_peer() if peer else f"{name}@127.0.0.1:1",
            "PEAT_BROKER_PORT": port, "PEAT_IROH_BIND_PORT": port, **variables,
        }
        with program(r"Broker listening on (http://[^\s\"]+)", 1, **variables) as [url]:
            yield Node(url, secret)


@contextmanager
def caddy(node):
    """Runs Caddy as in the manual, but without TLS. Returns the address of the node there."""
    port = reserve_port()
    site = (Path(__file__).parents[2] / "docs/guides/reverse-proxy.md").read_text().split("```caddyfile")[1].split("```")[0]
    site = site.replace("127.0.0.1:8081", node.url).replace("example.org {", f":{port} {{\nbind 127.0.0.1")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "Caddyfile")
        file.write_text("{\nadmin off\nauto_https off\ngrace_period 1s\n}\n" + site)
        with program("serving initial configuration", 1, "run", "--config", file, executable="caddy", HOME=folder):
            yield f"http://127.0.0.1:{port}/mesh"


class Browser:
    def __init__(self, playwright, pictures):
        self.browser = playwright.chromium.launch(executable_path=os.environ["CHROMIUM"], args=FLAGS)
        self.pictures = pictures
        self.problems = []
        self.test = None

    def open(self, url, expected=(), answer=lambda dialog: dialog.accept(), **options):
        """Opens a page in a new window. Console errors are problems unless they contain one of the `expected` texts.

        `answer` handles the questions of the page.
        """
        options = {"viewport": {"width": 1280, "height": 800}, "locale": "en-GB", "timezone_id": "Europe/Berlin", **options}
        page = self.browser.new_context(**options).new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.add_init_script(CHANGE_VIEWS_AT_ONCE)

        def report(text, source=""):
            if not any(part in text for part in expected):
                self.problems.append(f"{self.test}, on {page.url}: {text} {source}")

        page.on("console", lambda message: message.type in ("error", "warning") and report(message.text, message.location["url"]))
        page.on("pageerror", lambda error: report(str(error)))
        page.on("dialog", answer)
        host = "/".join(url.split("/")[:3])
        page.on("request", lambda request: request.url.startswith((host, "data:", "blob:")) or report(f"requests {request.url}"))
        page.goto(url)
        return page

    def close(self):
        """Closes all windows, before their node stops."""
        for context in self.browser.contexts:
            context.close()

    def check(self, page, name):
        """Looks for accessibility violations and content beyond the window, and makes a picture."""
        page.wait_for_load_state()
        for violation in Axe().run(page).response["violations"]:
            places = [node["target"] for node in violation["nodes"]][:3]
            self.problems.append(f"{name}: {violation['id']} ({violation['impact']}) at {places}")
        if page.evaluate("document.documentElement.scrollWidth > innerWidth"):
            self.problems.append(f"{name}: the page is wider than the window")
        if self.pictures:
            page.screenshot(path=self.pictures / f"{name}.png")


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def link(page, name):
    return page.get_by_role("link", name=name, exact=True)


def field(page, label):
    return page.get_by_label(label, exact=True)


def fill(page, values):
    for label, value in values.items():
        field(page, label).fill(value)


def sees(page, text):
    expect(page.get_by_text(text).first).to_be_visible()


def save(page):
    saving = page.get_by_role("button", name=re.compile("^Save"))
    saving.click()
    expect(saving).to_have_count(0)


def go(page, route):
    page.goto(f"{page.url.split('#')[0]}#/{route}")


def upload(page, label, name, content, kind="application/octet-stream"):
    expect(field(page, label)).to_be_enabled()
    field(page, label).set_input_files({"name": name, "mimeType": kind, "buffer": content})


def scan(page):
    """Reads the QR code from the pixels of the page, as a camera would."""
    pixels = page.get_by_role("img", name="QR code").screenshot()
    return zxingcpp.read_barcode(Image.open(io.BytesIO(pixels))).text
