"""Runs the blocks of Python in docs/reference/python.md, and checks those of the tutorial."""

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest
from peat_mesh import Client, start_node
from processes import PROGRAM, Node

ROOT = Path(__file__).resolve().parents[3]


def blocks(page: str) -> list[str]:
    return re.findall(r"^```python\n(.*?)^```$", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


def test_service_is_that_of_the_example() -> None:
    """The tests of the npm package run that example."""
    service, *_ = blocks("docs/guides/python.md")
    assert service in (ROOT / "examples/field-service/truck.py").read_text()


def test_tutorial_starts_its_own_nodes(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(PROGRAM).parent))
    _, test, device = blocks("docs/guides/python.md")
    assert blocks("clients/python/README.md") == [test]
    names: dict[str, Any] = {}
    exec(test + device, names)
    names["test_order_is_stored"]()

    invitation = node.command("invite", "truck-7", "--own", "locations", "--peer", "one@127.0.0.1:1")
    asyncio.run(names["serve"](invitation))
    with start_node("data", secret=invitation) as truck, truck.client() as mesh:
        assert mesh.get("locations", "truck-7") == {"moving": True}


def test_other_examples_work_in_their_order(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("camera.jpg").write_text("a ship")
    with Client(node.url) as mesh:
        names: dict[str, Any] = {"mesh": mesh}
        for example in blocks("docs/reference/python.md"):
            exec(example, names)
        assert list(names["moving"]) == ["ada"]
        assert Path("copy.jpg").read_text() == "a ship"
        mesh.patch("ships", "ada", {"knots": 0})
        asyncio.run(names["wait_until_anchored"](node.url, "ada"))
