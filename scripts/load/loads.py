"""Runs a load generator against a server, and measures the CPU time of the server."""

import os
import re
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

WORKLOADS = ("create", "update", "read")
CLIENTS_COUNT = 64
# Updates and reads use this many documents.
BUSY_COUNT = 1000
# redis-benchmark takes a number of requests. This many make about one second.
REDIS_REQUESTS_COUNT = 40_000
# The format of a document. An update changes its last number.
DOCUMENT = (
    '{"name":"Frankfurt am Main Airport","kind":"large_airport","lat":50.033333,"lon":8.570556,"elevation":364,'
    '"country":"DE","region":"DE-HE","city":"Frankfurt","open":true,"n":%d}'
)


class LoadError(Exception):
    """A server has not started, or has refused requests."""


@dataclass(frozen=True)
class Cost:
    per_second: float
    cpu_us: float


def cpu_seconds(pid: int) -> float:
    """Returns the time of all threads, in user and kernel mode."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def run(pid: int, command: list[str]) -> tuple[str, float, float]:
    """Returns the output of a generator, its duration, and the CPU time of the server meanwhile."""
    before, start = cpu_seconds(pid), time.monotonic()
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LoadError(f"{command[0]} has failed: {done.stdout}{done.stderr}")
    return done.stdout, time.monotonic() - start, cpu_seconds(pid) - before


def wrk(pid: int, url: str, seconds: int, method: str, path: str, body: str = "nil") -> Cost:
    """`path` and `body` are Lua expressions, in which `n` counts the requests from 1."""
    headers = '{["content-type"] = "application/json"}'
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(
            f'n = 0\nfunction request() n = n + 1 return wrk.format("{method}", {path}, {headers}, {body}) end'
        )
        script.flush()
        out, _, cpu = run(pid, ["wrk", "-t1", f"-c{CLIENTS_COUNT}", f"-d{seconds}s", "-s", script.name, url])
    count = int(found[1]) if (found := re.search(r"(\d+) requests in", out)) else 0
    if "Non-2xx" in out or count < BUSY_COUNT:
        raise LoadError(f"too few requests have succeeded:\n{out}")
    return Cost(count / seconds, cpu / count * 1e6)


def redis_benchmark(pid: int, port: int, seconds: int, keys_count: int, *command: str) -> Cost:
    count = REDIS_REQUESTS_COUNT * seconds
    options = ["-p", port, "-c", CLIENTS_COUNT, "-n", count, "-r", keys_count, "-q"]
    _, duration, cpu = run(pid, ["redis-benchmark", *map(str, options), *command])
    return Cost(count / duration, cpu / count * 1e6)
