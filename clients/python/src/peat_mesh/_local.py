"""Starts a node as a child of this process, with `peat-mesh-node run --child`.

The node prints one line of JSON, and runs until its standard input closes. So it ends with this process, however that
ends, and not with the thread that has started it.
"""

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Any

from ._async import AsyncClient
from ._blocking import Client
from ._errors import StartFailed
from ._limits import STOP_SECS_MAX

PROGRAM = "peat-mesh-node"
REMEDY = (
    f"install the wheel {PROGRAM} for this platform, which `scripts/package.sh` builds in a clone of peat-mesh, "
    "or run `cargo install --locked --path .` there"
)
STATUS_USAGE = 64
"""The exit status for a wrong command line, which `--child` is for a binary that is too old."""

AnyPath = str | os.PathLike[str]


class LocalNode:
    """A node that `start_node` has started. It runs until you call `close`, or until your process exits."""

    def __init__(self, process: subprocess.Popen[bytes], report: dict[str, Any]) -> None:
        self._process = process
        self.url: str = report["url"]
        self.token: str = report["token"]
        """A token with admin permissions."""
        self.name: str = report["name"]
        self.peer: str = report["peer"]
        """To make another node on this machine sync with this one, pass it this value as `PEAT_STATIC_PEERS`."""
        self.folder = Path(report["folder"])

    def client(self, **options: Any) -> Client:
        """Returns a new client that uses this node's URL and token."""
        return Client(self.url, **{"token": self.token, **options})

    def async_client(self, **options: Any) -> AsyncClient:
        """Works like `client`, for asyncio."""
        return AsyncClient(self.url, **{"token": self.token, **options})

    def close(self) -> None:
        """Stops the node, and waits until it has exited. If the data folder is temporary, the node deletes it."""
        # Closing the pipe is not enough while a fork of this process has a copy of it.
        self._process.terminate()
        _stop(self._process)

    async def aclose(self) -> None:
        await asyncio.to_thread(self.close)

    def __enter__(self) -> "LocalNode":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> "LocalNode":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


def start_node(
    folder: AnyPath | None = None,
    *,
    name: str | None = None,
    secret: str | None = None,
    variables: Mapping[str, str] | None = None,
    program: AnyPath | None = None,
) -> LocalNode:
    """Starts a node whose HTTP API uses a free loopback port, and returns when it is listening.

    Without `folder`, the node keeps its data in a temporary folder. `secret` is a formation secret, an invitation or an
    enrollment line. Without it, the node gets a new secret, and so has no peers. `variables` sets further environment
    variables, and the node inherits none of your process's `PEAT_` variables. `program` defaults to the binary in the
    wheel `peat-mesh-node`, or else the one on `PATH`.

    Raises `StartFailed` if the binary is missing or the node cannot start.
    """
    process = _spawn(folder, name, secret, variables, program)
    try:
        return _until_started(process)
    except BaseException:
        _stop(process)
        raise


async def start_node_async(
    folder: AnyPath | None = None,
    *,
    name: str | None = None,
    secret: str | None = None,
    variables: Mapping[str, str] | None = None,
    program: AnyPath | None = None,
) -> LocalNode:
    """Works like `start_node`, for asyncio. If you cancel the call, the node stops."""
    process = _spawn(folder, name, secret, variables, program)
    try:
        return await asyncio.to_thread(_until_started, process)
    except BaseException:
        await asyncio.to_thread(_stop, process)
        raise


def _find_program() -> str:
    # The folder of the wheel's program is on PATH only in a virtual environment that is activated.
    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files(PROGRAM) or ():
            if file.name == PROGRAM and os.path.isfile(path := os.path.realpath(file.locate())):
                return path
    if found := shutil.which(PROGRAM):
        return found
    raise StartFailed(f"the program {PROGRAM} is neither installed for this Python nor on PATH; {REMEDY}")


def _is_inherited(variable: str) -> bool:
    """A test must not get the data, the name or the secret of a node that this machine really runs."""
    return not variable.startswith("PEAT_") and variable not in ("HOSTNAME", "CREDENTIALS_DIRECTORY")


def _spawn(
    folder: AnyPath | None,
    name: str | None,
    secret: str | None,
    variables: Mapping[str, str] | None,
    program: AnyPath | None,
) -> subprocess.Popen[bytes]:
    environment = {variable: value for variable, value in os.environ.items() if _is_inherited(variable)}
    environment.update(variables or {})
    if folder is not None:
        environment["PEAT_DATA_DIR"] = os.path.abspath(folder)
    if name is not None:
        environment["HOSTNAME"] = name
    if secret is not None:
        if not secret.strip():
            raise StartFailed("the secret is empty; pass a secret, or leave it out to start a standalone node")
        environment["PEAT_FORMATION_SECRET"] = secret
    path = _find_program() if program is None else os.fspath(program)
    try:
        return subprocess.Popen(
            [path, "run", "--child"],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            # Ctrl-C must not stop the node while this process still finishes its work.
            start_new_session=True,
        )
    except OSError as error:
        raise StartFailed(f"{path} cannot be run: {error.strerror}; {REMEDY}") from error


def _until_started(process: subprocess.Popen[bytes]) -> LocalNode:
    assert process.stdout and isinstance(process.args, list)
    line, path = process.stdout.readline(), process.args[0]
    if not line:
        if (status := process.wait()) == STATUS_USAGE:
            raise StartFailed(f"{path} is older than version 0.7; {REMEDY}")
        raise StartFailed(f"{path} has ended with status {status}; look for the cause in its standard error")
    try:
        report = json.loads(line)
        if "error" in report:
            raise StartFailed(f"the node cannot start: {report['error']}")
        return LocalNode(process, report)
    except (ValueError, KeyError, TypeError):
        # The line can have a token, so the error does not show it.
        raise StartFailed(f"{path} does not answer like {PROGRAM} and may be another program; {REMEDY}") from None


def _stop(process: subprocess.Popen[bytes]) -> None:
    assert process.stdin and process.stdout
    process.stdin.close()
    try:
        process.wait(STOP_SECS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    process.stdout.close()
