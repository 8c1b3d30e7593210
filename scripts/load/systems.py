"""Starts each system alone in an empty folder, and gives it the three workloads."""

import base64
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from loads import BUSY_COUNT, DOCUMENT, Cost, LoadError, redis_benchmark, wrk

# The tests may run at the same time, so the ports come from the same pool.
sys.path.append(str(Path(__file__).resolve().parents[2] / "clients/python/tests"))
from ports import reserve_port as reserve_port

Costs = dict[str, Cost]

START_SECONDS_MAX = 30
BUSY = f"(n % {BUSY_COUNT} + 1)"


def is_ready(port: int, path: str | None) -> bool:
    try:
        with closing(HTTPConnection("127.0.0.1", port, timeout=1)) as connection:
            connection.connect()
            if path is None:
                return True
            connection.request("GET", path)
            return connection.getresponse().status == 200
    except OSError:
        return False


@contextmanager
def server(command: list[str], port: int, ready_path: str | None, **variables: str) -> Iterator[int]:
    """Yields the process id of a server that is ready."""
    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/output", "w") as output:
        variables["PATH"] = os.environ["PATH"]
        with subprocess.Popen(command, env=variables, cwd=folder, stdout=output, stderr=output) as process:
            try:
                deadline = time.monotonic() + START_SECONDS_MAX
                while not is_ready(port, ready_path):
                    if process.poll() is not None or time.monotonic() > deadline:
                        raise LoadError(f"the server has not started:\n{Path(output.name).read_text()}")
                    time.sleep(0.1)
                yield process.pid
            finally:
                process.kill()


def measure_node(program: Path, history: str, seconds: int) -> Costs:
    port = reserve_port()
    url = f"http://127.0.0.1:{port}"
    variables = {
        "HOSTNAME": "load",
        "PEAT_FORMATION_SECRET": base64.b64encode(os.urandom(32)).decode(),
        "PEAT_DATA_DIR": "data",
        "PEAT_DISCOVERY": "static",
        "PEAT_STATIC_PEERS": f"load@127.0.0.1:{port}",
        "PEAT_START_ALONE": "true",
        "PEAT_HTTP_ACCESS": "open",
        "PEAT_BROKER_PORT": str(port),
        "PEAT_IROH_BIND_PORT": str(port),
    }
    with server([str(program)], port, "/api/v1/ready", **variables) as pid:
        if history == "latest":
            settings, headers = b'{"history":"latest"}', {"content-type": "application/json"}
            request = urllib.request.Request(f"{url}/api/v1/collections/load", settings, headers, method="PUT")
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
        path = "'/api/v1/documents/load/k' .. "
        return {
            "create": wrk(pid, url, seconds, "PUT", path + "n", f"string.format('{DOCUMENT}', n)"),
            "update": wrk(pid, url, seconds, "PUT", path + BUSY, f"string.format('{DOCUMENT}', n + 1e7)"),
            "read": wrk(pid, url, seconds, "GET", path + BUSY),
        }


def measure_redis(seconds: int) -> Costs:
    port = reserve_port()
    durable = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    with server(["redis-server", "--bind", "127.0.0.1", "--port", str(port), *durable], port, None) as pid:
        return {
            "create": redis_benchmark(pid, port, seconds, 10**9, "set", "k__rand_int__", DOCUMENT % 0),
            "update": redis_benchmark(pid, port, seconds, BUSY_COUNT, "set", "k__rand_int__", DOCUMENT % 1),
            "read": redis_benchmark(pid, port, seconds, BUSY_COUNT, "get", "k__rand_int__"),
        }


def measure_etcd(seconds: int) -> Costs:
    port = reserve_port()
    url, peers = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{reserve_port()}"
    command = ["etcd", "--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", peers]
    command += ["--initial-advertise-peer-urls", peers, "--initial-cluster", f"default={peers}"]
    # Keys and values are Base64, which any 8 digits are.
    value = base64.b64encode((DOCUMENT % 0).encode()).decode()
    put = f"""string.format('{{"key":"%08d","value":"{value}"}}', """
    with server(command, port, "/health") as pid:
        return {
            "create": wrk(pid, url, seconds, "POST", "'/v3/kv/put'", put + "n)"),
            "update": wrk(pid, url, seconds, "POST", "'/v3/kv/put'", put + BUSY + ")"),
            "read": wrk(pid, url, seconds, "POST", "'/v3/kv/range'", f"""string.format('{{"key":"%08d"}}', {BUSY})"""),
        }
