"""The rig itself: a failed test keeps the logs of its nodes."""

import os
import subprocess
import sys
from pathlib import Path

TESTS = """
from processes import Node

def test_passes(tmp_path):
    with Node(tmp_path, "hub"):
        pass

def test_fails(tmp_path):
    with Node(tmp_path, "truck") as truck:
        truck.kill()
        truck.start()
    assert False
"""


def test_only_a_failed_test_keeps_all_runs_of_its_nodes(tmp_path: Path) -> None:
    (tmp_path / "test_example.py").write_text(TESTS)
    logs = tmp_path / "logs"
    variables = {**os.environ, "TEST_LOGS": str(logs), "PYTHONPATH": str(Path(__file__).parent)}
    command = [sys.executable, "-B", "-m", "pytest", "-p", "conftest", "--basetemp", "temporary", "test_example.py"]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert "1 failed, 1 passed" in done.stdout, done.stdout + done.stderr
    [folder] = logs.iterdir()
    assert "test_fails" in folder.name
    assert f"the logs of this test's nodes are in {folder}\n" in done.stdout
    assert [log.name for log in folder.iterdir()] == ["truck.log"]
    assert (folder / "truck.log").read_text().count("Broker listening") == 2
