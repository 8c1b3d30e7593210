#!/usr/bin/env python3
"""Makes the archives in `cases` and `backups` that are missing, with the binaries of the releases.

    make_cases.py RELEASED

RELEASED has a binary `<commit>/peat-mesh-node` for each release that a missing archive needs. An archive that exists is
never replaced. README.md describes the archives.
"""

import base64
import gzip
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE / "../../../clients/python/tests"))
from ports import reserve_port  # noqa: E402

RELEASES = ["7436514", "d925518", "89ddaa7", "277f507", "f36768d", "94a8ccb", "d5082d9"]
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH = RELEASES[:7]
SECRET = base64.b64encode(b"released versions stay readable!").decode()
OTHER_SECRET = base64.b64encode(bytes([1] * 32)).decode()
PROGRAMS = Path(sys.argv[1]).resolve()
ACKS = "acks=2&timeout_ms=30000"
CENTURY = "36500d"


def until(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while True:
        with suppress(OSError):
            if is_done():
                return
        if time.monotonic() > deadline:
            sys.exit(f"timeout: {what}")
        time.sleep(0.1)


class Node:
    """A node whose data folder has its name, and is in the current directory."""

    processes: ClassVar[list["subprocess.Popen[bytes]"]] = []

    def __init__(self, name: str, secret: str = SECRET) -> None:
        self.name, self.port = name, reserve_port()
        self.token = ""
        self.variables = {
            "HOSTNAME": name,
            "PEAT_FORMATION_SECRET": secret,
            "PEAT_DATA_DIR": name,
            "PEAT_DISCOVERY": "static",
            "PEAT_BROKER_PORT": str(self.port),
            "PEAT_IROH_BIND_PORT": str(self.port),
            "PEAT_START_ALONE": "true",
            "RUST_LOG": "error",
        }

    def start(self, release: str, peer: "Node | None" = None, ready: str = "/ready") -> "Node":
        self.release = release
        # A node ignores an entry with its own name.
        entry = f"{peer.name}@127.0.0.1:{peer.port}" if peer else f"{self.name}@127.0.0.1:1"
        variables = {**self.variables, "PEAT_STATIC_PEERS": entry}
        self.process = subprocess.Popen([PROGRAMS / release / "peat-mesh-node"], env=variables)
        self.processes.append(self.process)
        until(f"{self.name} is ready", lambda: self.call("GET", ready)[0] == 200)
        return self

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(60) == 0

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def command(self, words: str) -> str:
        """Runs a command of the release that the node runs."""
        program = PROGRAMS / self.release / "peat-mesh-node"
        return subprocess.check_output([program, *words.split()], env=self.variables, text=True).strip()

    def request(self, method: str, path: str, body: Any = None, key: str = "") -> urllib.request.Request:
        headers = {"content-type": "application/octet-stream" if isinstance(body, bytes) else "application/json"}
        headers |= {"authorization": f"Bearer {self.token}"} if self.token else {}
        headers |= {"idempotency-key": key} if key else {}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        return urllib.request.Request(f"http://127.0.0.1:{self.port}/api/v1{path}", data, headers, method=method)

    def call(self, method: str, path: str, body: Any = None, key: str = "") -> tuple[int, Any]:
        try:
            with urllib.request.urlopen(self.request(method, path, body, key), timeout=60) as response:
                return response.status, json.loads(response.read() or "null")
        except urllib.error.HTTPError as error:
            return error.code, error.read()

    def send(self, method: str, path: str, body: Any = None, key: str = "") -> Any:
        status, response = self.call(method, path, body, key)
        assert status < 300, f"{self.name}: {method} {path}: {status} {response}"
        return response

    def put(self, doc: str, document: Any) -> Any:
        return self.send("PUT", f"/documents/{doc}", document)

    def keep_latest(self, collection: str) -> None:
        self.send("PUT", f"/collections/{collection}", {"history": "latest"})

    def invite(self, name: str, options: str) -> "Node":
        invitation = self.command(f"invite {name} {options}")
        Path(f"{name}.invitation").write_text(invitation)
        return Node(name, invitation)

    def until_get(self, path: str, is_wanted: Callable[[Any], object] = lambda _: True) -> None:
        def is_done() -> object:
            status, response = self.call("GET", path)
            return status == 200 and is_wanted(response)

        until(f"{path} on {self.name}", is_done)

    def until_in_sync(self) -> None:
        self.until_get("/sync?wait_ms=5000")

    def until_indexes(self, collection: str, count: int) -> None:
        self.until_get(
            f"/indexes/{collection}", lambda page: [index["complete"] for index in page["indexes"]] == [True] * count
        )


def record(responses: Any) -> None:
    Path("recorded.json").write_text(json.dumps(responses, indent=1, sort_keys=True))


def forged_markers(release: str) -> None:
    hub = Node("hub").start(release)
    for doc in ("idle", "edited", "deleted"):
        hub.put(f"orders/{doc}", {"n": 1})
        hub.put(f"orders/{doc}", {"n": 2})
    other = Node("other", OTHER_SECRET).start(FOURTH)
    hub.command("backup first.tar")
    other.command("restore first.tar --with-history")
    other.command("collection drop orders --yes")
    other.command("backup forged.tar")
    other.stop()
    hub.command("restore forged.tar --with-history")
    hub.put("orders/edited", {"n": 3})
    hub.send("DELETE", "/documents/orders/deleted")
    hub.command("backup backup.tar")
    hub.stop()
    shutil.rmtree("other")
    os.remove("first.tar")
    os.remove("forged.tar")


def pending_erasure(release: str) -> None:
    hub = Node("hub").start(release)
    for doc in ("patients/erased", "patients/cut"):
        scan = hub.send("POST", "/blobs", f"a scan of {doc}, to be forgotten".encode())["hash"]
        hub.put(doc, {"note": "to be forgotten", "scan": {"$blob": scan}})
    hub.put("patients/cut", {"note": "call back"})
    hub.send("POST", "/documents/patients/erased/erase")
    hub.send("POST", "/documents/patients/cut/erase?keep=current")
    asked = {"collection": "patients", "documents": [{"id": "erased"}, {"id": "cut"}]}
    record(hub.send("POST", "/lookup", asked)["documents"])
    hub.kill()


def missed_erasure(release: str, is_leaf: bool = False) -> None:
    hub = Node("hub").start(SEVENTH)
    van = (hub.invite("van", "--own jobs") if is_leaf else Node("van")).start(release, hub)
    hub.put("jobs/van:1", {"note": "to be forgotten"})
    van.until_get("/documents/jobs/van:1")
    van.until_in_sync()
    hub.send("POST", "/documents/jobs/van:1/erase?force=true")
    hub.put("jobs/van:1", {"reused": True})
    van.stop()
    van.start(release, hub).until_in_sync()
    hub.stop()
    van.put("jobs/van:unsent", {})
    assert van.send("GET", "/documents/jobs/van:1")["document"] == {"note": "to be forgotten"}
    van.stop()


def missed_erasure_on_leaf(release: str) -> None:
    missed_erasure(release, is_leaf=True)


def conflict_files(release: str) -> None:
    hub = Node("hub").start(release)
    base = hub.put("days/1", {})["version"]
    for digit in "ab":
        hub.put(f"days/1?based_on={base}", {"photo": {"$blob": digit * 64}})
    hub.stop()


def lenient_schemas(release: str) -> None:
    Path("mesh.yaml").write_text(
        "collections:\n"
        "  ids: {schema: {$schema: 'http://json-schema.org/draft-07/schema#', properties: {a: {format: uuid}}}}\n"
        "  merged: {schema: {<<: {required: [to]}}, rule: {read: doc.open}}\n"
    )
    hub = Node("hub")
    hub.variables["PEAT_APPLY_FILE"] = "mesh.yaml"
    hub.start(release).send("DELETE", "/rules/merged")
    hub.stop()


def idempotency_keys(release: str) -> None:
    hub = Node("hub").start(release)
    tokens = {name: hub.command(f"token create --name {name} --admin --expires {CENTURY}") for name in ("shop", "desk")}
    ids: dict[str, list[str]] = {"full": []}
    if release != FIRST:
        hub.keep_latest("rows")
        ids["rows"] = []
    anonymous = hub.send("POST", "/documents/full", {"n": 1}, "open")["id"]
    hub.stop()
    hub.variables["PEAT_HTTP_ACCESS"] = "token"
    hub.start(release)
    for collection, created in ids.items():
        hub.token = tokens["shop"]
        for key in ("kept", "edited", "deleted"):
            created.append(hub.send("POST", f"/documents/{collection}", {"n": 1}, key)["id"])
        hub.token = tokens["desk"]
        hub.put(f"{collection}/{created[1]}", {"n": 2})
        hub.send("DELETE", f"/documents/{collection}/{created[2]}")
    hub.stop()
    record({"tokens": tokens, "ids": ids, "anonymous": anonymous})


def event_positions(release: str) -> None:
    hub = Node("hub").start(release)
    hub.put("c/a", {})

    def position(query: str) -> str:
        request = hub.request("GET", f"/events?collection=c{query}")
        request.add_header("last-event-id", "0")
        last = ""
        with urllib.request.urlopen(request, timeout=30) as stream:
            for line in stream:
                name, _, value = line.decode().strip().partition(": ")
                last = value if name == "id" else last
                if name == "data" and json.loads(value).get("id") == "a":
                    break
        return last

    record({"cursor": position("&filter=true"), "number": position("")})
    hub.stop()


def spellings(release: str) -> None:
    hub = Node("hub")
    del hub.variables["HOSTNAME"]
    hub.start(release)
    hub.put("c/a", {"name": "Straße", "zip": "10115"})
    hub.put("c/b", {"zip": 10115})
    hub.send("PUT", "/indexes/c/words", {"text": ["doc.name"]})
    hub.send("PUT", "/indexes/c/zip", {"fields": ["doc.zip"]})
    hub.until_indexes("c", 2)
    hub.stop()


def skipped_indexes(release: str) -> None:
    order = {"tags": ["urgent"], "at": "2026-03-01 10:00Z", "name": "St.Gallen", "lines": [{"sku": "a"}]}
    hub = Node("hub").start(SEVENTH)
    depot = Node("depot").start(release, hub)
    hub.send("PUT", "/indexes/orders/words", {"text": ["doc.name"]})
    hub.send("PUT", "/indexes/orders/tags", {"text": ["doc.tags"]})
    for name, field in (("at", "timestamp(doc.at)"), ("name", "fold(doc.name)"), ("sku", "doc.lines.sku")):
        hub.send("PUT", f"/indexes/orders/{name}", {"fields": [field]})
    hub.put(f"orders/1?{ACKS}", order)
    hub.until_indexes("orders", 5)
    depot.until_in_sync()
    hub.stop()
    hub.start(release, depot).put(f"orders/2?{ACKS}", order)
    for node in (hub, depot):
        node.until_get("/indexes/orders", lambda page: all(index["complete"] for index in page["indexes"]))
        node.stop()


def hidden_documents(release: str) -> None:
    hub = Node("hub").start(SEVENTH)
    depot = Node("depot").start(release, hub)
    hub.keep_latest("p")
    hub.put("p/both", {"by": "hub"})
    for doc, by in (("both", "depot"), ("only", "depot"), ("counted", {"$counter": 1})):
        depot.put(f"p/{doc}?{ACKS}", {"by": by})
    depot.until_in_sync()
    depot.stop()
    hub.stop()


def false_checkpoints(release: str) -> None:
    hub = Node("hub").start(release)
    depot = Node("depot").start(release, hub)
    hub.keep_latest("assets")
    for doc in [f"assets/{number}" for number in range(20)] + ["orders/1"]:
        hub.put(f"{doc}?{ACKS}", {})
    depot.stop()
    # The first comparison of a connection is a sync checkpoint.
    depot.start(release, hub).until_in_sync()
    hub.until_in_sync()
    hub.put(f"orders/2?{ACKS}", {})
    depot.stop()
    store = {
        path: path.read_bytes() for path in map(Path("depot/automerge").joinpath, ("documents.redb", "documents.wal"))
    }
    depot.start(release, hub).send("PUT", "/take?force=true", {"collections": ["orders"]})
    depot.until_get("/take", lambda take: take["evicting"] == [])
    depot.stop()
    for path, content in store.items():
        path.write_bytes(content)
    hub.put("orders/3", {})
    hub.stop()


def older_peers(release: str) -> None:
    hub = Node("hub").start(release)
    hub.keep_latest("positions")
    peers = {Node("depot"): SECOND, hub.invite("van", "--own positions"): THIRD}
    for peer, older in peers.items():
        for doc in ("kept", "deleted"):
            hub.put(f"positions/{peer.name}:{doc}", {})
        peer.start(older, hub).until_get(f"/documents/positions/{peer.name}:deleted")
    # The first comparison of a connection is a sync checkpoint.
    for peer, older in peers.items():
        peer.stop()
        peer.start(older, hub).until_in_sync()
    hub.until_in_sync()
    hub.stop()
    for peer in peers:
        peer.put(f"positions/{peer.name}:unsent", {})
        peer.stop()
    hub.start(release)
    for peer in peers:
        hub.send("DELETE", f"/documents/positions/{peer.name}:deleted")
    hub.stop()


def invited_device(release: str) -> None:
    hub = Node("hub").start(release)
    for collection in ("orders", "positions"):
        hub.keep_latest(collection)
    for doc in ("orders/1", "orders/2", "positions/depot", "salaries/1"):
        hub.put(doc, {"state": "open"})
    van = hub.invite("van", "--read orders,positions --write positions").start(release, hub)
    van.until_get("/documents/positions/depot")
    van.until_in_sync()
    hub.stop()
    van.put("positions/van", {"speed": 1})
    van.stop()
    hub.start(release).put("orders/1", {"state": "done"})
    hub.send("DELETE", "/documents/orders/2")
    hub.stop()


def expired_write(release: str) -> None:
    hub = Node("hub").start(release)
    hub.keep_latest("positions")
    van = hub.invite("van", "--own positions").start(release, hub)
    van.until_get("/collections/positions", lambda page: page["history"] == "latest")
    van.until_in_sync()
    hub.stop()
    van.put("positions/van?ttl=1s", {})
    van.until_get("/sync", lambda sync: sync.get("expired_writes") == 1)
    van.put(f"positions/van?ttl={CENTURY}", {})
    van.stop()


def unset_clock(release: str) -> None:
    hub = Node("hub").start(release)
    hub.keep_latest("p")
    scale = hub.invite("scale", "--own p")
    scale.variables |= {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME": f"-{int(time.time()) - 100}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    scale.start(release, hub).until_get("/collections/p", lambda page: page["history"] == "latest")
    scale.put(f"p/scale:0?{ACKS}", {})
    scale.stop()
    hub.stop()
    scale.start(release, hub, "/health").put("p/scale:1", {"kg": 4000})
    scale.stop()


def small_blobs(release: str) -> None:
    def content(seed: int, size: int) -> bytes:
        return (f"file {seed:03} ".encode() * size)[:size]

    node = Node("sizes", OTHER_SECRET).start(release)
    for size in (0, 100, 16_384, 300_000, 5_000_001):
        blob = node.send("POST", "/blobs", content(1, size))["hash"]
        node.put(f"photos/{blob}", {"file": {"$blob": blob}})
    node.stop()
    for name, blobs in (
        ("many", [content(seed, 40 + seed**3 // 60) for seed in range(100)]),
        ("signatures", [b"SIGNATURE", b"SIGNATURE kept", content(0, 300_000)]),
    ):
        node = Node(name, OTHER_SECRET).start(release)
        hashes = [node.send("POST", "/blobs", blob)["hash"] for blob in blobs]
        node.send("DELETE", f"/blobs/{hashes[0]}")
        node.stop()


def rollback_documents(release: str) -> None:
    ids = ("appended", "folded", "deleted", "back", "replaced", "merged")

    def patch(doc: str, *patches: Any) -> None:
        operations = [{"op": "patch", "collection": "long", "id": doc, "patch": patch} for patch in patches]
        hub.send("POST", "/batch", {"operations": operations})

    def filler(size: int) -> Any:
        return {"filler": hashlib.shake_128().hexdigest(size)}

    hub = Node("hub").start(SEVENTH)
    hub.send("PUT", "/indexes/long/by-n", {"fields": ["doc.n"]})
    for doc in ids:
        hub.put(f"long/{doc}", {"n": 1, "deep": {"at": 0}})
        patch(doc, *({"deep": {"at": at}} for at in range(1, 501)))
    hub.until_indexes("long", 1)
    hub.stop()

    hub.start(release)
    for doc in ids:
        patch(doc, {"n": 2})
    # The store replaces the increments by a new snapshot when there are more than 16, and they are larger than the old
    # snapshot. The last change therefore leaves no increments.
    patch("folded", filler(6_000))
    patch("folded", *({"deep": {"at": at}} for at in range(34)))
    patch("folded", filler(9_000))
    for doc in ("deleted", "back"):
        hub.send("DELETE", f"/documents/long/{doc}")
    hub.put("long/back", {"n": 2, "by": "released"})
    hub.put("long/replaced", {"n": 2, "deep": "no object"})
    version = hub.send("GET", "/documents/long/merged/history?limit=100")["changes"][50]["version"]
    earlier = hub.send("GET", f"/documents/long/merged?version={version}")["document"]
    hub.put(f"long/merged?based_on={version}", {**earlier, "offline": True})
    record({doc: hub.send("GET", f"/documents/long/{doc}") for doc in ids if doc != "deleted"})
    hub.stop()


def rollback_fleet(release: str) -> None:
    hub = Node("hub").start(SEVENTH)
    hub.command("group set vans --own orders --sync-interval 1h --data-budget 100MB --silence-limit 30d")
    van = hub.invite("van", "--own orders").start(SEVENTH, hub)
    van.put(f"orders/van:1?{ACKS}", {"note": "confidential " * 1_000})
    van.put(f"orders/van:2?{ACKS}", {})
    van.stop()
    hub.until_get("/fleet/devices/van", lambda page: (page.get("store_share") or {}).get("bytes", 0) > 13_000)
    hub.stop()
    hub.start(release).send("POST", "/documents/orders/van:1/erase")
    hub.command("group set vans --read depots --yes")
    hub.command("compact")
    hub.stop()
    shutil.rmtree("van")
    os.remove("van.invitation")


CASES: dict[str, tuple[Callable[[str], None], list[str]]] = {
    "conflict-files": (conflict_files, [THIRD]),
    "event-positions": (event_positions, [FIRST]),
    "expired-write": (expired_write, [SIXTH]),
    "false-checkpoints": (false_checkpoints, [SECOND]),
    "forged-markers": (forged_markers, [THIRD]),
    "hidden-documents": (hidden_documents, [FIRST]),
    "idempotency-keys": (idempotency_keys, RELEASES),
    "invited-device": (invited_device, [SECOND]),
    "lenient-schemas": (lenient_schemas, [FOURTH]),
    "missed-erasure": (missed_erasure, [FIRST, SECOND, THIRD]),
    "missed-erasure-on-leaf": (missed_erasure_on_leaf, [THIRD]),
    "older-peers": (older_peers, [SEVENTH]),
    "pending-erasure": (pending_erasure, [FOURTH, SEVENTH]),
    "rollback-documents": (rollback_documents, [FIRST]),
    "rollback-fleet": (rollback_fleet, [FIFTH, SIXTH]),
    "skipped-indexes": (skipped_indexes, [THIRD, FOURTH, FIFTH]),
    "small-blobs": (small_blobs, [THIRD]),
    "spellings": (spellings, [FIRST]),
    "unset-clock": (unset_clock, [SIXTH]),
}


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def save_case(make: Callable[[str], None], release: str, archive: Path) -> None:
    make(release)
    with tarfile.open(archive, "x:gz") as tar:
        for name in sorted(os.listdir()):
            tar.add(name, filter=without_owner)


def save_backup(release: str, archive: Path) -> None:
    subprocess.run(["tar", "-xzmf", HERE / f"{release}.tar.gz", "stopped/data"], check=True)
    os.rename("stopped/data", "released-0")
    node = Node("released-0").start(release)
    node.command("backup backup.tar")
    node.stop()
    archive.write_bytes(gzip.compress(Path("backup.tar").read_bytes(), mtime=0))


def make_if_missing(archive: Path, save: Callable[..., None], *arguments: object) -> None:
    if archive.exists():
        return
    print(archive.relative_to(HERE), flush=True)
    archive.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        try:
            save(*arguments, archive)
        finally:
            while Node.processes:
                process = Node.processes.pop()
                process.kill()
                process.wait()
            os.chdir(HERE)


def main() -> None:
    for release in RELEASES:
        make_if_missing(HERE / f"backups/{release}.tar.gz", save_backup, release)
    for name, (make, releases) in CASES.items():
        for release in releases:
            make_if_missing(HERE / f"cases/{name}-{release}.tar.gz", save_case, make, release)


if __name__ == "__main__":
    main()
