"""Real nodes on the loopback interface."""

import os
import re
import subprocess
from pathlib import Path
from threading import Thread

from ports import reserve_port

PROGRAM = os.environ["NODE"]


def new_secret() -> str:
    return subprocess.check_output([PROGRAM, "secret"], text=True).strip()


class Node:
    """A node that keeps its data and its port across a restart. By default, it has no peers."""

    def __init__(self, folder: Path, name: str, **variables: str) -> None:
        self.variables = {
            "HOSTNAME": name,
            "NO_COLOR": "1",
            "RUST_LOG": "info",
            "PEAT_DATA_DIR": str(folder / name),
            "PEAT_FORMATION_SECRET": new_secret(),
            "PEAT_DISCOVERY": "none",
            "PEAT_BROKER_PORT": str(reserve_port()),
            "PEAT_IROH_BIND_PORT": "0",
            **variables,
        }
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(
            [PROGRAM], env=self.variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert self._process.stdout
        log = ""
        try:
            while not (found := re.search(r"Broker listening on \S*:(\d+)", log)):
                line = self._process.stdout.readline()
                assert line, f"the node has ended:\n{log}"
                log += line
        except BaseException:
            self._process.kill()
            raise
        self.port = int(found[1])
        self.url = f"http://127.0.0.1:{self.port}"
        # A full pipe would block the node.
        Thread(target=self._process.stdout.read, daemon=True).start()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def command(self, *words: str) -> str:
        return subprocess.check_output([PROGRAM, *words], env=self.variables, text=True).strip()

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
