"""Orders of about 1 kB, and a node whose CPU time and disk writes can be read."""

import base64
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from functools import cache
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from loads import LoadError
from systems import reserve_port, server

BUILT_PROGRAM = Path(__file__).resolve().parents[2] / "target/release/peat-mesh-node"
INDEXES = {"created": ["created"], "driver": ["driver"], "board": ["status", "depot", "created"]}
WORDS = ["pallet", "crate", "flour", "sugar", "yeast", "butter", "oat", "rye", "spelt", "almond", "cocoa", "salt"]
IMPORT_LINES_COUNT = 5000
# Orders repeat their customers and items after this many, because making these takes longer than an import.
CONTENTS_COUNT = 5000
REQUEST_SECONDS_MAX = 300
# The node closes an idle connection, so the client opens a new one after this time.
IDLE_SECONDS_MAX = 3


class TooSlowError(LoadError):
    """The node has given up a query."""


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


@cache
def content(seed: int) -> str:
    dice = random.Random(seed)
    amounts = [(dice.randint(1, 40), dice.randint(50, 9999) / 100) for _ in range(dice.randint(5, 9))]
    items = [
        {
            "sku": f"SKU-{dice.randrange(10**5):05}",
            "name": " ".join(dice.sample(WORDS, 3)),
            "quantity": quantity,
            "price": price,
            "unit": dice.choice(["kg", "box", "piece"]),
        }
        for quantity, price in amounts
    ]
    address = {
        "street": f"{dice.choice(WORDS).title()} Street {dice.randint(1, 200)}",
        "zip": f"{dice.randrange(10**5):05}",
        "city": dice.choice(WORDS).title() + "town",
    }
    return compact(
        {
            "status": dice.choices(["done", "open", "loaded", "cancelled"], [80, 10, 5, 5])[0],
            "depot": f"depot-{dice.randrange(10)}",
            "driver": f"driver-{seed % 1000}",
            "total": round(sum(quantity * price for quantity, price in amounts), 2),
            "customer": {"name": f"Customer {seed}", "phone": f"+49 30 {dice.randrange(10**7):07}", "address": address},
            "note": " ".join(dice.choices(WORDS, k=12)),
            "items": items,
        }
    )


def order(number: int) -> str:
    """Returns the JSON of an order. One with a higher number is newer."""
    return f'{{"number":{number},"created":{1_760_000_000 + number * 60},{content(number % CONTENTS_COUNT)[1:]}'


def written_bytes(pid: int) -> int:
    """Returns what a process has handed to write calls."""
    return int(dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())["wchar"])


def disk_bytes(files: Iterable[Path]) -> int:
    return sum(file.stat().st_blocks * 512 for file in files)


def find_program(path: Path | None = None) -> Path:
    program = path or Path(os.environ.get("PEAT_BIN", BUILT_PROGRAM))
    if not program.is_file():
        sys.exit(f"{program} is missing; run cargo build --release, or set PEAT_BIN")
    return program.resolve()


class Node:
    def __init__(self, program: Path, variables: dict[str, str], pid: int) -> None:
        self.program, self.variables, self.pid = program, variables, pid
        self.connection = self.connect()
        self.used_at = time.monotonic()
        self.answered_bytes = 0
        self.login: dict[str, str] = {}
        if variables.get("PEAT_HTTP_ACCESS") == "token":
            self.login["authorization"] = f"Bearer {self.command('token', 'create', '--name', 'office', '--admin')}"

    def connect(self) -> HTTPConnection:
        return HTTPConnection("127.0.0.1", int(self.variables["PEAT_BROKER_PORT"]), timeout=REQUEST_SECONDS_MAX)

    def call(self, method: str, path: str, body: str | None = None) -> Any:
        if time.monotonic() - self.used_at > IDLE_SECONDS_MAX:
            self.connection.close()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.connection.request(method, f"/api/v1{path}", body, {"content-type": kind, **self.login})
        answer = self.connection.getresponse()
        text, self.used_at = answer.read(), time.monotonic()
        head = f"HTTP/1.1 {answer.status} {answer.reason}\r\n\r\n"
        self.answered_bytes += len(head) + len(text) + sum(len(f"{n}: {v}\r\n") for n, v in answer.getheaders())
        if answer.status >= 300:
            failure = TooSlowError if (method, answer.status) == ("GET", 422) else LoadError
            raise failure(f"{method} {path}: {answer.status} {text[:200]!r}")
        return json.loads(text) if text and "json" in answer.getheader("content-type", "") else text

    def command(self, *words: str) -> str:
        done = subprocess.run([self.program, *words], env=self.variables, capture_output=True, text=True, check=False)
        if done.returncode:
            raise LoadError(f"{words[0]} has failed: {done.stderr}")
        return done.stdout.strip()

    def cpu_seconds(self) -> float:
        """Reads the CPU clock of the process, which is far finer than the ticks in /proc."""
        return time.clock_gettime((~self.pid << 3) | 2)

    def cpu_ms(self, work: Callable[[], object]) -> float:
        before = self.cpu_seconds()
        work()
        return (self.cpu_seconds() - before) * 1000

    def written_bytes(self) -> int:
        """Leaves out the answers, which the counter of the process includes."""
        return written_bytes(self.pid) - self.answered_bytes

    def disk_bytes(self) -> int:
        folder = Path(self.variables["PEAT_DATA_DIR"]) / "automerge"
        return disk_bytes([*folder.glob("documents.redb*"), *folder.glob("documents.wal*")])

    def load(self, collection: str, documents: Iterable[tuple[str, str]]) -> None:
        lines = (f'{{"collection":"{collection}","id":"{key}","document":{text}}}' for key, text in documents)
        while body := "\n".join(islice(lines, IMPORT_LINES_COUNT)):
            if (report := self.call("POST", "/import", body))["failed"]:
                raise LoadError(f"the import has failed: {report}")

    def find(self, **parameters: str | int) -> Any:
        return self.call("GET", f"/documents/orders?{urlencode(parameters)}")

    def index(self, name: str, *fields: str) -> None:
        """Defines an index over these fields, or one of INDEXES, and waits until it is complete."""
        paths = [f"doc.{field}" for field in fields or INDEXES[name]]
        self.call("PUT", f"/indexes/orders/{name}", compact({"fields": paths}))
        deadline = time.monotonic() + REQUEST_SECONDS_MAX
        while not self.call("GET", f"/indexes/orders/{name}")["complete"]:
            if time.monotonic() > deadline:
                raise LoadError(f"the index {name} is not complete after {REQUEST_SECONDS_MAX} s")
            time.sleep(0.2)


@contextmanager
def start_node(program: Path, **settings: str) -> Iterator[Node]:
    port = reserve_port()
    with tempfile.TemporaryDirectory() as folder:
        variables = {
            "HOSTNAME": "load",
            "PEAT_FORMATION_SECRET": base64.b64encode(os.urandom(32)).decode(),
            "PEAT_DATA_DIR": folder,
            "PEAT_DISCOVERY": "none",
            "PEAT_HTTP_ACCESS": "open",
            "PEAT_BROKER_PORT": str(port),
            "PEAT_IROH_BIND_PORT": str(port),
            "RUST_LOG": "error",
            **settings,
        }
        with server([str(program)], port, "/api/v1/ready", **variables) as pid:
            node = Node(program, variables, pid)
            with closing(node.connection):
                yield node
