"""Real nodes on the loopback interface."""

import os
import re
import subprocess
import time
from pathlib import Path

from node_logs import Log
from ports import reserve_port

PROGRAM = os.environ["NODE"]


def new_secret() -> str:
    return subprocess.check_output([PROGRAM, "secret"], text=True).strip()


class Node:
    """A node that keeps its data and its port across a restart. By default, it has no peers, and needs no token."""

    def __init__(self, folder: Path, name: str, **variables: str) -> None:
        self._log = Log(name)
        port = str(reserve_port())
        self.variables = {
            "HOSTNAME": name,
            "NO_COLOR": "1",
            "RUST_LOG": "info",
            "PEAT_DATA_DIR": str(folder / name),
            "PEAT_FORMATION_SECRET": new_secret(),
            "PEAT_DISCOVERY": "none",
            "PEAT_HTTP_ACCESS": "open",
            "PEAT_BROKER_PORT": port,
            "PEAT_IROH_BIND_PORT": port,
            **variables,
        }
        self.start()

    def start(self) -> None:
        with self._log.new_run() as log:
            self._process = subprocess.Popen([PROGRAM], env=self.variables, stdout=log, stderr=log)
        try:
            while not (found := re.search(r"Broker listening on \S*:(\d+)\D", self._log.read_text())):
                assert self._process.poll() is None, f"the node has ended:\n{self._log.read_text()}"
                time.sleep(0.01)
        except BaseException:
            self._process.kill()
            raise
        self.port = int(found[1])
        self.url = f"http://127.0.0.1:{self.port}"

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def command(self, *words: str) -> str:
        return subprocess.check_output([PROGRAM, *words], env=self.variables, text=True).strip()

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self._log.is_finished = True
