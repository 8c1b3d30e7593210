"""Follows a collection into PostgreSQL and NATS while each process crashes once. tests/follow/run runs this."""

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import nats
import psycopg
from node_logs import Log, logs_kept_on_failure
from ports import reserve_port

ROOT = Path(__file__).resolve().parents[2]
NODE = os.environ["NODE"]
PATIENCE_SECS = 90
# PostgreSQL does not run as root.
DATABASE_USER = "postgres" if os.geteuid() == 0 else None


def until(condition, describe):
    deadline = time.monotonic() + PATIENCE_SECS
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timeout: {describe()}"
        time.sleep(0.2)
    return found


class Program:
    """A process that can crash and start again. `ready` is a pattern in its output."""

    def __init__(self, name, command, ready, user=None, crash=signal.SIGKILL, **variables):
        self.command, self.ready, self.user, self.signal = command, ready, user, crash
        self.variables = {"PATH": os.environ["PATH"], "HOME": folder, **variables}
        self.log = Log(name)
        cleanup.callback(self.crash)
        self.announced = self.start()

    def start(self):
        with self.log.new_run() as log:
            self.process = subprocess.Popen(self.command, env=self.variables, user=self.user, cwd=folder, stdout=log, stderr=log)
        return self.logged(self.ready)

    def logged(self, pattern):
        return until(lambda: re.search(pattern, self.log.read_text()), self.log.read_text)[0]

    def crash(self):
        self.process.send_signal(self.signal)
        self.process.wait()


class Orders:
    """A node, and the documents that it must have. Each write has a higher `total`."""

    def __init__(self):
        self.port, self.expected, self.total = str(reserve_port()), {}, 0
        secret = subprocess.check_output([NODE, "secret"], text=True)
        self.node = Program(
            "node",
            [NODE],
            "Broker listening",
            PEAT_FORMATION_SECRET=secret,
            HOSTNAME="a",
            PEAT_DISCOVERY="static",
            PEAT_STATIC_PEERS="a@127.0.0.1:1",
            PEAT_DATA_DIR=f"{folder}/node",
            PEAT_BROKER_PORT=self.port,
            PEAT_IROH_BIND_PORT="0",
        )
        self.writer, self.reader = (
            subprocess.check_output([NODE, "token", "create", *words.split()], env=self.node.variables, text=True).strip()
            for words in ("--name shop --read orders --write orders", "--name follower --read orders")
        )

    def write(self, key, document):
        url = f"http://127.0.0.1:{self.port}/api/v1/documents/orders/{key}"
        body, method = (json.dumps(document).encode(), "PUT") if document else (None, "DELETE")
        headers = {"authorization": f"Bearer {self.writer}", "content-type": "application/json"}
        urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method)).close()
        self.expected[key] = document
        if not document:
            del self.expected[key]

    def work(self):
        """Changes a few documents often, creates one that never changes, and deletes one."""
        for key in [*"abc" * 8, f"once-{self.total}"]:
            self.total += 1
            self.write(key, {"customer": "O'Brien \\u0000 Łódź", "total": self.total})
        self.write("abc"[self.total % 3], None)

    def follow(self, example, server):
        receiver = Program(Path(example).stem, [sys.executable, "-B", ROOT / "examples/follow" / example, server], r"http://\S+", PORT=str(reserve_port()))
        command = [NODE, "follow", "orders", "--to", receiver.announced, "--batch", "500"]
        return receiver, Program(f"follow-{Path(example).stem}", command, "sending orders", PEAT_BROKER_PORT=self.port, PEAT_TOKEN=self.reader)


def rows(url, query):
    with psycopg.connect(url) as database:
        return database.execute(query).fetchall()


async def replay(url):
    """Returns the documents after all messages of the stream, and checks that no document goes back."""
    documents, totals = {}, {}
    async with await nats.connect(url) as connection:
        stream = connection.jetstream()
        for number in range(sum(info.state.last_seq for info in await stream.streams_info())):
            message = await stream.get_msg("peat", number + 1)
            assert message.subject == "peat.orders"
            match json.loads(message.data):
                case {"action": "put", "id": key, "document": document}:
                    assert document["total"] >= totals.get(key, 0), f"{key} went back in message {number + 1}"
                    documents[key], totals[key] = document, document["total"]
                case {"action": "delete", "id": key}:
                    documents.pop(key, None)
                case {"action": "reset"}:
                    documents.clear()
    return documents


def main():
    if DATABASE_USER:
        shutil.chown(folder, DATABASE_USER)
    subprocess.check_output(["initdb", "--no-sync", "-A", "trust", "-U", "test", "-E", "UTF8", "--locale=C", "db"], user=DATABASE_USER, cwd=folder)
    port = str(reserve_port())
    database, broker = f"postgresql://test@/postgres?host={folder}", f"nats://127.0.0.1:{port}"
    servers = [
        Program("postgres", ["postgres", "-D", "db", "-k", folder, "-h", ""], "ready to accept", DATABASE_USER, signal.SIGQUIT),
        Program("nats", ["nats-server", "-js", "-sd", folder, "-a", "127.0.0.1", "-p", port], "Server is ready", crash=signal.SIGINT),
    ]
    orders = Orders()
    orders.work()
    receivers, followers = zip(orders.follow("to_postgres.py", database), orders.follow("to_nats.py", broker))

    def copies():
        return [dict(rows(database, "SELECT id, document FROM documents")), asyncio.run(replay(broker))]

    def check(what):
        until(lambda: copies() == [orders.expected] * 2, lambda: (what, copies(), [one.log.read_text() for one in followers]))
        print(f"ok: {what}")

    check("documents from before the start")
    for name, programs in {"servers": servers, "receivers": receivers, "followers": followers}.items():
        for program in programs:
            program.crash()
        orders.work()
        for program, follower in zip(programs, followers):
            follower.logged("cannot send")
            program.start()
        check(f"changes while the {name} were down")
    orders.node.crash()
    orders.node.start()
    orders.work()
    check("a crash of the node")
    orders.node.crash()
    shutil.rmtree(f"{folder}/node")
    orders.expected.clear()
    orders.node.start()
    orders.work()
    check("a node with a new store")

    query = re.search(r"SELECT [^;]*", (ROOT / "docs/reference/events.md").read_text())[0]
    assert [total for _, total in rows(database, query)] == [sum(order["total"] for order in orders.expected.values())]
    orders.write("zero", {"customer": "a\0b", "total": 1})
    until(lambda: ("a\ufffdb", 1) in rows(database, query), followers[0].log.read_text)
    print("ok: the query of the page, also with U+0000")


with logs_kept_on_failure("follow"), tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
    main()
