"""Runs the blocks of Python in docs/python.md."""

import asyncio
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from peat_mesh import Client, Document
from processes import Node, free_udp_port

PAGE = Path(__file__).resolve().parents[3] / "docs/python.md"
SERVICE, *EXAMPLES = re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(), re.DOTALL | re.MULTILINE)
SERVICE_LINES_MAX = 20


def first_match(mesh: Client, collection: str, filter: str) -> Document:
    return next(event.document for event in mesh.watch(collection, filter) if event.document is not None)


def test_service_in_a_truck_reports_positions_follows_orders_and_attaches_a_photo(tmp_path: Path) -> None:
    assert len(SERVICE.splitlines()) <= SERVICE_LINES_MAX
    (tmp_path / "service.py").write_text(SERVICE)
    (tmp_path / "camera.jpg").write_text("two pallets at the gate")
    with ExitStack() as cleanup:
        port = free_udp_port()
        hub = cleanup.enter_context(Node(tmp_path, "hub", PEAT_IROH_BIND_PORT=str(port)))
        hub.command("collection", "set", "locations", "--history", "latest")
        office = cleanup.enter_context(Client(hub.url))
        office.put("work-orders", "truck-7:1", {"to": "Kassel", "state": "open"})
        office.put("work-orders", "truck-8:2", {"to": "Ulm", "state": "open"})
        invitation = hub.command("invite", "truck-7", "--own", "locations,work-orders", f"--peer=hub@127.0.0.1:{port}")
        truck = Node(tmp_path, "truck-7", PEAT_FORMATION_SECRET=invitation, PEAT_DISCOVERY="static")
        cleanup.enter_context(truck)

        command = [sys.executable, "service.py", "truck-7", truck.url]
        service = subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        cleanup.enter_context(service)
        cleanup.callback(service.kill)
        photo = first_match(office, "work-orders", "doc.state == 'done'")["photo"]
        office.download(photo, tmp_path / "received.jpg")
        assert (tmp_path / "received.jpg").read_text() == "two pallets at the gate"

        print('{"lat": 50.11, "lon": 8.68}', file=service.stdin, flush=True)
        assert first_match(office, "locations", "id == 'truck-7'") == {"position": {"lat": 50.11, "lon": 8.68}}

        office.put("work-orders", "truck-7:3", {"to": "Passau", "state": "open"})
        first_match(office, "work-orders", "doc.state == 'done' && doc.to == 'Passau'")
        assert service.communicate()[0] == "Driving to Kassel\nDriving to Passau\n"
        assert service.returncode == 0


def test_other_examples_work_in_their_order(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("camera.jpg").write_text("a ship")
    with Client(node.url) as mesh:
        names: dict[str, Any] = {"mesh": mesh}
        for example in EXAMPLES:
            exec(example, names)
        assert list(names["moving"]) == ["ada"]
        assert Path("copy.jpg").read_text() == "a ship"
        mesh.patch("ships", "ada", {"knots": 0})
        asyncio.run(names["wait_until_anchored"](node.url, "ada"))
