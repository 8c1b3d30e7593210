"""Stores the readings of a van in buckets, one document for each ten minutes. See docs/guides/sensor-data.md.

Its sensors are simulated. The program logs in with the token in PEAT_TOKEN. To create one, run this where the node's
PEAT_FORMATION_SECRET is set:

    export PEAT_TOKEN=$(peat-mesh-node token create --name sensors --write van-readings,van-positions)
"""

import argparse
import json
import logging
import math
import random
import secrets
import signal
import sqlite3
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from peat_mesh import Client, PeatError, Refused

READINGS = "van-readings"
POSITIONS = "van-positions"
# Readers rely on this: no bucket covers a longer time.
BUCKET_SECS = 600
# Keeps a document small if the sensor is fast, or the clock stands still.
BUCKET_READINGS_MAX = 1000
POSITION_EVERY_SECS = 60
# The node refuses this document, but can take the next one.
INVALID_DOCUMENT = {413, 422}

Reading = dict[str, Any]
"""The values of one moment. `at` is its Unix time in seconds."""

log = logging.getLogger("readings")


def id_at(van: str, secs: float) -> str:
    """Returns `van-3:20260302T081000Z`. The time is in UTC and has a fixed width, so ids sort by it."""
    return f"{van}:{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(secs))}"


def to_columns(readings: Sequence[Reading]) -> dict[str, list[Any]]:
    """Returns one list for each field, with `None` where a reading lacks the field."""
    names = sorted({name for reading in readings for name in reading})
    return {name: [reading.get(name) for reading in readings] for name in names}


class Spool:
    """The readings that the node does not have yet, in a file of SQLite.

    A reading gets the id of its bucket when it is recorded. Only closed buckets are sent, and a closed bucket never
    changes. So each PUT to an id has the same content, however often a crash repeats it.
    """

    def __init__(self, path: Path, van: str) -> None:
        self._van = van
        self._database = sqlite3.connect(path)
        # With less than `full`, a power cut can undo the last commits.
        self._database.executescript("""
            pragma journal_mode = wal;
            pragma synchronous = full;
            create table if not exists spool(bucket text not null, is_open integer not null, reading text not null);
            create index if not exists buckets on spool(is_open, bucket);
        """)

    def record(self, reading: Reading) -> None:
        """Returns when the reading is on disk. Raises `ValueError` for NaN, which JSON lacks: use `None`."""
        text = json.dumps(reading, allow_nan=False)
        period = id_at(self._van, reading["at"] // BUCKET_SECS * BUCKET_SECS)
        with self._database as database:
            database.execute("begin immediate")
            bucket, count = database.execute("select bucket, count(*) from spool where is_open = 1").fetchone()
            if not (0 < count < BUCKET_READINGS_MAX and bucket.startswith(period)):
                database.execute("update spool set is_open = 0 where is_open = 1")
                # The period can have a bucket already. A counter would start again on a new disk.
                bucket = f"{period}:{secrets.token_hex(4)}"
            database.execute("insert into spool values (?, 1, ?)", (bucket, text))

    def close_bucket(self) -> None:
        """Closes the open bucket before its period ends, so that `send` includes it."""
        with self._database as database:
            database.execute("update spool set is_open = 0 where is_open = 1")

    def send(self, mesh: Client) -> None:
        """Moves the closed buckets to the node. After a `PeatError`, the next call continues."""
        for (bucket,) in self._database.execute("select distinct bucket from spool where is_open = 0").fetchall():
            rows = self._database.execute(
                "select reading from spool where is_open = 0 and bucket = ? order by rowid", (bucket,)
            )
            try:
                mesh.put(READINGS, bucket, to_columns([json.loads(text) for (text,) in rows]))
            except Refused as refusal:
                if refusal.status not in INVALID_DOCUMENT:
                    raise
                log.warning("The node refuses %s, which stays in the spool: %s", bucket, refusal)
                continue
            with self._database as database:
                database.execute("delete from spool where is_open = 0 and bucket = ?", (bucket,))

    def close(self) -> None:
        self._database.close()


def read_range(mesh: Client, van: str, start_secs: float, end_secs: float) -> list[Reading]:
    """Returns the readings of a van from `start_secs` to just before `end_secs`, ordered by time."""
    # The first bucket can begin before the range.
    ids = {"first": id_at(van, start_secs - BUCKET_SECS + 1), "end": id_at(van, math.ceil(end_secs))}
    readings: list[Reading] = []
    for bucket in mesh.query(READINGS, "id >= args.first && id < args.end", args=ids):
        columns = bucket.document
        readings += (dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True))
    return sorted((one for one in readings if start_secs <= one["at"] < end_secs), key=lambda one: one["at"])


def measure() -> Reading:
    return {
        "at": int(time.time()),
        "lat": round(random.gauss(48.4, 0.01), 5),
        "lon": round(random.gauss(9.99, 0.01), 5),
        "speed": random.randrange(120),
        "celsius": round(random.uniform(2, 8), 1),
    }


def run(mesh: Client, spool: Spool, van: str, every_secs: float) -> None:
    # The system clock can step, so it does not decide when a position is due.
    position_due = time.monotonic()
    while True:
        reading = measure()
        spool.record(reading)
        try:
            spool.send(mesh)
            if time.monotonic() >= position_due:
                position = {"lat": reading["lat"], "lon": reading["lon"]}
                mesh.put(POSITIONS, van, {"at": reading["at"], "position": position})
                position_due = time.monotonic() + POSITION_EVERY_SECS
        except PeatError as failure:
            log.warning("Cannot write to the node, and will try again: %s", failure)
        time.sleep(every_secs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("van", help="prefix of the ids; usually the name of the device")
    parser.add_argument("--node", default="http://127.0.0.1:8081", help="default: %(default)s")
    parser.add_argument("--spool", type=Path, default="spool.db", help="default: %(default)s")
    parser.add_argument("--every-secs", type=float, default=10, help="pause between readings; default: %(default)s")
    given = parser.parse_args()
    logging.basicConfig(format="%(message)s")
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    # The spool does the retries. A client that waited for its node would miss readings.
    mesh = Client(given.node, timeout_secs=5, retry_secs=0)
    with mesh, closing(Spool(given.spool, given.van)) as spool:
        try:
            run(mesh, spool, given.van, given.every_secs)
        except KeyboardInterrupt:
            # Otherwise, the last minutes of a trip would wait for the next start.
            spool.close_bucket()
            try:
                spool.send(mesh)
            except PeatError as failure:
                log.warning("Cannot write to the node, so the last readings wait for the next start: %s", failure)


if __name__ == "__main__":
    main()
