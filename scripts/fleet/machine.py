"""One process in a network namespace, and the HTTP API of its node."""

import ctypes
import http.client
import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from network import LIBC, Host

Json = dict[str, Any]


def compact(value: Json) -> str:
    return json.dumps(value, separators=(",", ":"))


def until(limit_secs: float, holds: Callable[[], bool], step_secs: float = 0.5) -> float | None:
    """Returns the seconds until a condition held, or `None` if it did not within the limit."""
    begin = time.monotonic()
    while not holds():
        if time.monotonic() - begin > limit_secs:
            return None
        time.sleep(step_secs)
    return time.monotonic() - begin


class Machine:
    """A hub or a device."""

    def __init__(self, name: str, host: Host, parent_folder: Path, port: int = 8081) -> None:
        self.name = name
        self.host = host
        self.port = port
        # The words before each command, for a priority or a limit.
        self.launcher: list[str] = []
        self.folder = parent_folder / name
        self.folder.mkdir()
        self.variables: dict[str, str] = {}
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def process(self) -> subprocess.Popen[bytes]:
        assert self._process, f"{self.name} was not started"
        return self._process

    def start(self, *command: str) -> None:
        with self.host.namespace.entered(), (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [*self.launcher, *command], env=self.variables, stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0
            )

    def start_node(self, program: str) -> None:
        self.variables |= {"HOSTNAME": self.name, "PEAT_DATA_DIR": str(self.folder / "data"), "NO_COLOR": "1"}
        self.variables.setdefault("PEAT_HTTP_ACCESS", "open")
        self.start(program)
        until(60, lambda: self.process.poll() is not None or self.call("GET", "/health")[0] == 200, 0.05)
        if self.call("GET", "/health")[0] != 200:
            sys.exit(f"{self.name} does not start:\n{(self.folder / 'log').read_text()[-2000:]}")

    def send_signal(self, how: signal.Signals) -> None:
        if self._process:
            self._process.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self._process:
            self._process.send_signal(how)
            self._process.wait()

    def call(self, method: str, path: str, body: Json | None = None) -> tuple[int, Json]:
        """Returns the status and the answer of the node. The status is 0 if it does not answer."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        try:
            with self.host.namespace.entered():
                connection.connect()
            text = None if body is None else compact(body)
            connection.request(method, f"/api/v1{path}", text, {"content-type": "application/json"})
            response = connection.getresponse()
            return response.status, json.loads(response.read() or "{}")
        except (OSError, http.client.HTTPException):
            return 0, {}
        finally:
            connection.close()

    def must(self, method: str, path: str, body: Json | None = None) -> Json:
        """Returns the answer of the node, and ends the program after an error."""
        status, answer = self.call(method, path, body)
        if not 200 <= status < 300:
            sys.exit(f"{self.name}: {method} {path}: {status} {answer}")
        return answer

    def put(self, name: str, document: Json) -> bool:
        """Writes `collection/id`, and returns whether the node has acknowledged it."""
        return self.call("PUT", f"/documents/{name}", document)[0] in (200, 201)

    def get(self, name: str) -> Json | None:
        status, answer = self.call("GET", f"/documents/{name}")
        return answer["document"] if status == 200 else None

    def peers(self) -> set[str]:
        """Returns the names of the connected peers."""
        return {peer["id"] for peer in self.call("GET", "/peers")[1].get("peers", []) if peer["connected"]}

    def memory_kb(self) -> int:
        """Returns the resident memory without mapped files."""
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon"))

    def cpu_secs(self) -> float:
        # /proc counts in steps of 10 ms, which is too coarse for an idle process.
        clock = ctypes.c_int()
        if LIBC.clock_getcpuclockid(self.process.pid, ctypes.byref(clock)):
            sys.exit(f"{self.name} has ended")
        return time.clock_gettime(clock.value)
