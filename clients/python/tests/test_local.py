"""Nodes that the package starts."""

import asyncio
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from peat_mesh import LocalNode, Refused, StartFailed, start_node, start_node_async
from ports import reserve_port
from processes import PROGRAM, new_secret


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder for temporary data. Also puts the program on PATH."""
    for name in ("bin", "temporary"):
        (tmp_path / name).mkdir()
    (tmp_path / "bin/peat-mesh-node").symlink_to(PROGRAM)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temporary"))
    return tmp_path / "temporary"


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 40
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def listens(url: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(url.rsplit(":", 1)[1]))) == 0


def reserved_port() -> dict[str, str]:
    """Returns the variables for a node whose port must stay closed after its end."""
    return {"PEAT_BROKER_PORT": str(reserve_port())}


def command(node: LocalNode, *words: str) -> str:
    return subprocess.check_output([PROGRAM, *words, "--node", node.url], env={"PEAT_TOKEN": node.token}, text=True)


def script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def test_nodes_are_apart_need_their_token_and_leave_nothing(temporary: Path) -> None:
    with (
        start_node(variables=reserved_port()) as one,
        start_node() as two,
        one.client() as first,
        two.client() as second,
    ):
        first.put("ships", "ada", {"knots": 12})
        assert second.get("ships", "ada") is None
        assert one.url.startswith("http://127.0.0.1:") and one.folder.parent == temporary
        with one.client(token=two.token) as stranger, pytest.raises(Refused) as refusal:
            stranger.get("ships", "ada")
        assert refusal.value.status == 401
    assert not listens(one.url) and not any(temporary.iterdir())
    one.close()


def test_given_folder_keeps_documents_and_name(tmp_path: Path) -> None:
    with start_node(tmp_path / "data", name="ada") as node, node.client() as mesh:
        mesh.put("ships", "ada", {"knots": 12})
        with pytest.raises(StartFailed, match="is in use"):
            start_node(tmp_path / "data")
    with start_node(tmp_path / "data") as node, node.client() as mesh:
        assert (node.name, mesh.get("ships", "ada")) == ("ada", {"knots": 12})


def test_node_inherits_no_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PEAT_DATA_DIR", str(tmp_path / "real"))
    monkeypatch.setenv("HOSTNAME", "real")
    with start_node() as node:
        assert node.name != "real" and not (tmp_path / "real").exists()


def test_async_service_is_an_invited_device_also_offline(tmp_path: Path) -> None:
    async def report(invitation: str, knots: int, acks: int) -> None:
        node = await start_node_async(tmp_path / "ada", secret=invitation, variables=reserved_port())
        async with node, node.async_client() as mesh:
            assert node.name == "ada"
            await mesh.put("ships", "ada", {"knots": knots}, acks=acks, acks_timeout_secs=30)
        assert not listens(node.url)

    with start_node(name="hub", secret=new_secret()) as hub, hub.client() as office:
        invitation = command(hub, "invite", "ada", "--own", "ships", "--peer", hub.peer)
        asyncio.run(report(invitation, knots=12, acks=2))
        assert office.get("ships", "ada") == {"knots": 12}
    asyncio.run(report(invitation, knots=0, acks=1))


def test_token_of_an_enrolled_device_outlasts_its_approval() -> None:
    with start_node(name="hub") as hub, hub.client() as office:
        command(hub, "group", "set", "ships", "--own", "ships", "--peer", hub.peer, "--yes")
        with (
            start_node(name="ada", secret=command(hub, "enroll", "ships", "--approve")) as device,
            device.client() as mesh,
        ):
            until(lambda: "ada" in command(hub, "approve"))
            command(hub, "approve", "ships", "ada", "--yes")
            mesh.put("ships", "ada", {"knots": 12})
            until(lambda: office.get("ships", "ada"))
            assert mesh.get("ships", "ada") == {"knots": 12}


def test_node_outlives_the_thread_that_has_started_it() -> None:
    with ThreadPoolExecutor(1) as pool:
        node = pool.submit(start_node).result()
    with node, node.client(retry_secs=0) as mesh:
        mesh.put("ships", "ada", {"knots": 12})
        assert mesh.get("ships", "ada") == {"knots": 12}


@pytest.mark.parametrize("is_killed", [True, False])
def test_node_ends_with_its_parent(is_killed: bool, temporary: Path) -> None:
    code = f"""
import sys, threading, peat_mesh
threading.Thread(target=lambda: print(peat_mesh.start_node(variables={reserved_port()}).url, flush=True)).start()
sys.stdin.read()
"""
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout
        url = parent.stdout.readline().decode()
        assert listens(url) and any(temporary.iterdir())
        if is_killed:
            parent.kill()
    until(lambda: not listens(url) and not any(temporary.iterdir()))


def test_canceled_start_leaves_no_node(temporary: Path) -> None:
    async def cancel() -> None:
        start = asyncio.create_task(start_node_async())
        await asyncio.sleep(0)
        start.cancel()
        with pytest.raises(asyncio.CancelledError):
            await start

    # A change of the folder shows that the node has run.
    os.utime(temporary, (0, 0))
    asyncio.run(cancel())
    assert temporary.stat().st_mtime > 0 and not any(temporary.iterdir())


def test_errors_name_cause_and_remedy(tmp_path: Path, temporary: Path) -> None:
    with pytest.raises(StartFailed, match=r"PEAT_STORE_MAX_BYTES.*Example"):
        start_node(variables={"PEAT_STORE_MAX_BYTES": "much"})
    with pytest.raises(StartFailed, match="PEAT_FORMATION_SECRET"):
        asyncio.run(start_node_async(secret="short"))
    with pytest.raises(StartFailed, match="the secret is empty"):
        start_node(secret="\n")
    for text, cause in [("exit 64", "older than version"), ("exit 3", "status 3"), ("echo hello", "does not answer")]:
        with pytest.raises(StartFailed, match=cause):
            start_node(program=script(tmp_path / "other", text))
    (tmp_path / "bin/peat-mesh-node").unlink()
    for program in (None, tmp_path / "missing"):
        with pytest.raises(StartFailed, match=r"install the wheel peat-mesh-node.*cargo install"):
            start_node(program=program)
    assert not any(temporary.iterdir())
