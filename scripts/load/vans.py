"""A hub and its vans, for the scripts that measure a fleet's readings."""

import base64
import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from itertools import islice
from pathlib import Path

from loads import LoadError
from orders import Node, compact, find_program
from systems import is_ready, reserve_port

VANS_COUNT = 300
FIRST_SECS = 1_790_000_000
EVERY_SECS = 10
BATCH_READINGS_COUNT = 1_000
WAIT_SECS_MAX = 1_800
# A node that reads less than this in a second is at rest.
QUIET_BYTES_MAX = 50_000
# The counters of a connection are this much behind.
COUNTERS_SECS = 1.5


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECS_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise LoadError(f"{what} takes more than {WAIT_SECS_MAX} s")
        time.sleep(0.1)


def van_name(van: int) -> str:
    return f"van-{van:04}"


def put_reading(van: int, step: int) -> str:
    """Returns an operation with an id of 19 bytes, and about 107 bytes of JSON."""
    at, noise = FIRST_SECS + EVERY_SECS * step, random.random
    return (
        f'{{"op":"put","collection":"readings","id":"{van_name(van)}:{at}","document":'
        f'{{"at":{at},"fuel":{noise() * 90:.1f},"heading":{noise() * 360:.0f},'
        f'"position":{{"lat":{48 + noise():.5f},"lon":{9 + noise():.5f}}},'
        f'"speed":{noise() * 120:.0f},"temp":{2 + noise() * 6:.1f}}}}}'
    )


class Machine(Node):
    """A node that can stop, and start again. A hub follows its peak of memory."""

    def __init__(self, program: Path, folder: Path, secret: str, **settings: str) -> None:
        self.log = folder.with_suffix(".log")
        self.peak_bytes = 0
        port = str(reserve_port())
        variables = {
            "HOSTNAME": folder.name,
            "PEAT_FORMATION_SECRET": secret,
            "PEAT_DATA_DIR": str(folder),
            "PEAT_DISCOVERY": "static",
            "PEAT_HTTP_ACCESS": "open",
            "PEAT_BROKER_PORT": port,
            "PEAT_IROH_BIND_PORT": port,
            **settings,
        }
        self.address = f"{folder.name}@127.0.0.1:{variables['PEAT_IROH_BIND_PORT']}"
        super().__init__(program, variables, 0)

    def start(self) -> None:
        is_hub, command = "PEAT_SITE" in self.variables, [str(self.program)]
        if is_hub and (group := os.environ.get("HUB_CGROUP")):
            # The node reads its memory limit at the start, so it must be in the group before that.
            command = ["/bin/sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$1"', group, *command]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, env=self.variables, stdout=log, stderr=log)
        self.pid, self.peak_bytes = self.process.pid, 0
        if is_hub:
            threading.Thread(target=self.follow_peak, args=[self.process], daemon=True).start()
        until("a start", self.has_started)

    def has_started(self) -> bool:
        if self.process.poll() is not None:
            raise LoadError(f"a node has ended:\n{self.log.read_text()[-2000:]}")
        return is_ready(int(self.variables["PEAT_BROKER_PORT"]), "/api/v1/peers")

    def follow_peak(self, process: subprocess.Popen[bytes]) -> None:
        with suppress(OSError, IndexError):
            while process.returncode is None:
                self.peak_bytes = max(self.memory_bytes(), self.peak_bytes)
                time.sleep(0.03)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.connection.close()
        self.process.send_signal(how)
        self.process.wait()

    def counter(self, file: str, name: str) -> int:
        return int(Path(f"/proc/{self.pid}/{file}").read_text().split(f"{name}:")[1].split()[0])

    def memory_bytes(self) -> int:
        return self.counter("status", "RssAnon") * 1024

    def rest(self) -> None:
        def is_quiet() -> bool:
            before = self.counter("io", "rchar")
            time.sleep(1)
            return self.counter("io", "rchar") - before < QUIET_BYTES_MAX

        until("the work in the background", is_quiet)

    def write(self, operations: Iterable[str], query: str = "") -> None:
        rest = iter(operations)
        while batch := ",".join(islice(rest, BATCH_READINGS_COUNT)):
            self.call("POST", f"/batch{query}", f'{{"operations":[{batch}]}}')

    def count(self) -> int:
        try:
            return int(self.call("GET", "/documents/readings?limit=1")["count"])
        except LoadError:
            # A node that started empty serves no documents until it has caught up.
            return 0

    def is_in_sync(self) -> bool:
        answer = self.call("GET", "/sync")
        return bool(answer["connected"] and answer["in_sync"])

    def sync(self) -> int:
        """Waits until a van is in sync. Returns the UDP payload of its connection."""
        until("the sync of a van", self.is_in_sync)
        time.sleep(COUNTERS_SECS)
        [hub] = self.call("GET", "/peers")["peers"]
        return int(hub["udp_bytes_sent"] + hub["udp_bytes_received"])


class Fleet:
    """A hub, and the figures of one run."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.figures: dict[str, float] = {}
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.secret = base64.b64encode(os.urandom(32)).decode()
        self.hub = self.start("hub", self.secret, PEAT_SITE="center", PEAT_DISCOVERY="none")
        self.hub.call("PUT", "/collections/readings", compact({"history": "latest", "ttl": "30d"}))

    def start(self, name: str, secret: str, **settings: str) -> Machine:
        machine = Machine(find_program(), self.folder / name, secret, **settings)
        self.stack.callback(machine.stop)
        machine.start()
        return machine

    def invite(self, *words: str) -> str:
        return self.hub.command("invite", *words, "--peer", self.hub.address)

    def start_van(self, name: str, *, is_write_only: bool = False) -> Machine:
        rights = ("--write", f"readings/{name}") if is_write_only else ("--own", "readings")
        return self.start(name, self.invite(name, *rights))

    def note(self, what: str, figure: float) -> None:
        self.figures[what] = figure
        print(f"{what}: {figure:,.1f}", file=sys.stderr)

    def restart_hub(self) -> None:
        for what, how in ("kill", signal.SIGKILL), ("stop", signal.SIGTERM):
            count = self.hub.count()
            before = self.hub.peak_bytes = self.hub.memory_bytes()
            self.hub.stop(how)
            if how == signal.SIGTERM:
                self.note("peak of memory in a stop, % of that before", 100 * self.hub.peak_bytes / before)
            self.hub.start()
            self.note(f"start after a {what}: CPU until it serves requests, ms", self.hub.cpu_seconds() * 1000)
            self.hub.rest()
            self.note(f"start after a {what}: CPU, ms", self.hub.cpu_seconds() * 1000)
            self.note(f"start after a {what}: peak of memory, MB", self.hub.peak_bytes / 1e6)
            if self.hub.count() != count:
                raise LoadError(f"the hub has {self.hub.count()} of {count} readings after a {what}")

    def join(self) -> None:
        count = self.hub.count()
        second = self.start("hub-2", self.secret, PEAT_SITE="center", PEAT_STATIC_PEERS=self.hub.address)
        until("the join of a second hub", lambda: second.count() == count)
        self.note("a second hub joins: its peak of memory, MB", second.peak_bytes / 1e6)
        self.note("a second hub joins: peak of the first one, MB", self.hub.peak_bytes / 1e6)


def print_table(sizes: list[int], measure: Callable[[ExitStack, int], dict[str, float]]) -> None:
    """Measures each size, and prints a column for it."""
    # So that the nodes end with the script.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    columns = []
    try:
        for size in sizes:
            random.seed(size)
            with ExitStack() as stack:
                columns.append(measure(stack, size))
    except LoadError as error:
        sys.exit(str(error))
    print(f"| stored readings | {' | '.join(f'{size:,}' for size in sizes)} |")
    print("|---|" + "--:|" * len(columns))
    for what in columns[0]:
        cells = (f"{column[what]:,.{0 if column[what] >= 10 else 1}f}" for column in columns)
        print(f"| {what} | {' | '.join(cells)} |")
