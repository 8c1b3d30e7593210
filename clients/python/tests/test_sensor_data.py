"""The example of docs/guides/sensor-data.md loses no reading, and stores none twice."""

import math
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from link import Link, refusal
from peat_mesh import Client, Refused, Unavailable
from processes import Node
from test_manual import ROOT, blocks

EXAMPLE = ROOT / "examples/sensors/readings.py"
sys.path.append(str(EXAMPLE.parent))

from readings import POSITIONS, READINGS, Spool, read_range  # noqa: E402

# 2026-03-02T08:00:00Z
START = 1_772_438_400
DEADLINE_SECS = 30

# Records numbered readings, four to a bucket, and prints each number once it is recorded.
RECORDER = f"""
import contextlib, itertools, sys
from peat_mesh import Client, Unavailable
from readings import Spool

path, van, url, first = sys.argv[1:]
spool, mesh = Spool(path, van), Client(url, retry_secs=0)
for number in itertools.count(int(first)):
    # The clock steps back after each 10 readings.
    spool.record({{"at": {START} + number % 10 * 150, "number": number}})
    print(number, flush=True)
    with contextlib.suppress(Unavailable):
        spool.send(mesh)
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node that these tests may kill."""
    with Node(tmp_path_factory.mktemp("van"), "van") as node:
        node.command("collection", "set", READINGS, "--history", "latest", "--ttl", "30d")
        node.command("collection", "set", POSITIONS, "--history", "latest", "--ttl", "1h")
        yield node


@pytest.fixture
def mesh(node: Node) -> Iterator[Client]:
    with Client(node.url) as mesh:
        yield mesh


@pytest.fixture
def van() -> str:
    return f"van-{uuid4().hex[:12]}"


@pytest.fixture
def spool(tmp_path: Path, van: str) -> Iterator[Spool]:
    with closing(Spool(tmp_path / "spool.db", van)) as spool:
        yield spool


def record(spool: Spool, offsets_secs: Iterable[float]) -> None:
    for offset in offsets_secs:
        spool.record({"at": START + offset})


def buckets(mesh: Client, van: str) -> list[list[float]]:
    """Returns the times in each document, relative to START."""
    return sorted([at - START for at in found.document["at"]] for found in mesh.query(READINGS, prefix=van))


@contextmanager
def python(*arguments: object) -> Iterator["subprocess.Popen[str]"]:
    command = [sys.executable, "-B", *map(str, arguments)]
    with subprocess.Popen(command, cwd=EXAMPLE.parent, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_SECS
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_bucket_is_written_as_columns_when_its_period_ends(mesh: Client, spool: Spool, van: str) -> None:
    spool.record({"at": START + 10, "speed": 50})
    spool.record({"at": START + 599, "celsius": 4.5})
    spool.send(mesh)
    assert buckets(mesh, van) == []

    record(spool, [600])
    spool.send(mesh)
    [bucket] = mesh.query(READINGS, prefix=van)
    assert bucket.id.startswith(f"{van}:20260302T080000Z:")
    assert bucket.document == {"at": [START + 10, START + 599], "celsius": [None, 4.5], "speed": [50, None]}
    spool.send(mesh)
    assert mesh.read(READINGS, bucket.id) == bucket


def test_restart_continues_the_open_bucket(mesh: Client, tmp_path: Path, van: str) -> None:
    for offsets in [0, 10], [20], [600]:
        with closing(Spool(tmp_path / "spool.db", van)) as spool:
            record(spool, offsets)
            spool.send(mesh)
    assert buckets(mesh, van) == [[0, 10, 20]]


def test_clock_that_steps_back_overwrites_no_bucket(mesh: Client, spool: Spool, van: str) -> None:
    for offset in 0, 10, 20, 600, 10, 10, -START, 610:
        record(spool, [offset])
        spool.send(mesh)
    assert buckets(mesh, van) == [[-START], [0, 10, 20], [10, 10], [600]]
    assert [one["at"] - START for one in read_range(mesh, van, START, START + 600)] == [0, 10, 10, 10, 20]
    assert read_range(mesh, van, 0, 1) == [{"at": 0}]


def test_new_spool_overwrites_no_bucket(mesh: Client, tmp_path: Path, van: str) -> None:
    for name, offsets in ("old.db", [0, 10]), ("new.db", [20]):
        with closing(Spool(tmp_path / name, van)) as spool:
            record(spool, offsets)
            spool.close_bucket()
            spool.send(mesh)
    assert buckets(mesh, van) == [[0, 10], [20]]


def test_clock_that_stands_still_fills_several_buckets(
    mesh: Client, spool: Spool, van: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("readings.BUCKET_READINGS_MAX", 3)
    record(spool, [0] * 4)
    spool.close_bucket()
    spool.send(mesh)
    assert buckets(mesh, van) == [[0], [0, 0, 0]]


def test_resend_after_a_lost_response_doubles_nothing(mesh: Client, link: Link, spool: Spool, van: str) -> None:
    record(spool, [0, 10, 600])
    link.break_after(0)
    with Client(link.url, retry_secs=0) as broken, pytest.raises(Unavailable):
        spool.send(broken)
    assert buckets(mesh, van) == [[0, 10]]

    # This reading belongs to the period of the bucket that the node has already.
    record(spool, [20])
    spool.close_bucket()
    spool.send(mesh)
    assert buckets(mesh, van) == [[0, 10], [20], [600]]


def test_refused_bucket_stays_and_blocks_no_other(mesh: Client, link: Link, spool: Spool, van: str) -> None:
    record(spool, [0, 600, 1200])
    link.answers = [refusal(403), refusal(422)]
    with Client(link.url, retry_secs=0) as refusing:
        with pytest.raises(Refused):
            spool.send(refusing)
        spool.send(refusing)
    assert buckets(mesh, van) == [[600]]
    spool.send(mesh)
    assert buckets(mesh, van) == [[0], [600]]


def test_reading_with_nan_does_not_enter_a_bucket(mesh: Client, spool: Spool, van: str) -> None:
    with pytest.raises(ValueError):
        spool.record({"at": START, "celsius": math.nan})
    record(spool, [10, 600])
    spool.send(mesh)
    assert buckets(mesh, van) == [[10]]


def test_kills_of_program_and_node_lose_and_double_nothing(node: Node, mesh: Client, tmp_path: Path, van: str) -> None:
    path = tmp_path / "spool.db"
    recorded: list[int] = []
    # A kill can come between the commit of a reading and its number in the output.
    in_doubt = [-1]
    for kills_node in [False, False, True] * 2:
        with python("-c", RECORDER, path, van, node.url, in_doubt[-1] + 1) as recorder:
            assert recorder.stdout
            recorded += [int(recorder.stdout.readline()) for _ in range(12)]
            time.sleep(random.uniform(0, 0.05))
            if kills_node:
                node.kill()
                recorded += [int(recorder.stdout.readline()) for _ in range(12)]
            recorder.kill()
            recorded += map(int, recorder.stdout)
        in_doubt.append(recorded[-1] + 1)
        if kills_node:
            node.start()

    with closing(Spool(path, van)) as spool:
        spool.close_bucket()
        spool.send(mesh)
    stored = sorted(one["number"] for one in read_range(mesh, van, START, START + 1500))
    assert len(stored) == len(set(stored))
    assert [number for number in stored if number not in in_doubt] == recorded


@pytest.mark.parametrize("start, end", [(0, 1800), (599, 601), (599.5, 600.5), (600, 1200), (1199, 1199), (1800, 9000)])
def test_range_has_exactly_its_readings(mesh: Client, spool: Spool, van: str, start: float, end: float) -> None:
    offsets = [-1, 0, 599, 599.5, 600, 601, 1199, 1200, 1799]
    record(spool, offsets)
    spool.close_bucket()
    spool.send(mesh)
    mesh.put(READINGS, f"{van}0:20260302T081000Z:00000000", {"at": [START + 600]})
    found = read_range(mesh, van, START + start, START + end)
    assert [one["at"] - START for one in found] == [offset for offset in offsets if start <= offset < end]


def test_program_outlasts_a_refusal_and_sends_its_open_bucket_at_a_stop(
    mesh: Client, link: Link, tmp_path: Path, van: str
) -> None:
    link.answers = [refusal(507)]
    with python(EXAMPLE, van, "--node", link.url, "--spool", tmp_path / "spool.db", "--every-secs", 0.05) as program:
        wait_until(lambda: mesh.get(POSITIONS, van))
        program.terminate()
        assert program.wait(DEADLINE_SECS) == 0
    assert len(read_range(mesh, van, 0, time.time() + 1)) >= 2


def test_guide_shows_the_code_of_the_example(mesh: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    usage, reader = blocks("docs/guides/sensor-data.md")
    assert reader in EXAMPLE.read_text()
    names: dict[str, Any] = {"mesh": mesh}
    exec(usage, names)
    names["spool"].close()
    assert buckets(mesh, "van-3") == [[0, 10]]
