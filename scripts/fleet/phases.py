"""The phases of a measurement with nodes."""

import base64
import itertools
import json
import os
import signal
import statistics
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from fleet import Fleet, Traffic, position
from machine import Json, Machine, until
from nodes import Formation

ARRIVAL_SECS = 5
# After this time, a device has "never" come back, and a write is lost.
PATIENCE_SECS = 120
# After this time, a leaf has noticed that its hubs are silent, and only knocks.
SILENCE_SETTLE_SECS = 90
# The causes of a refusal, each with the seconds after which a leaf has reached its longest wait.
REFUSALS = {"secret": 600, "name": 600, "revoked": 600, "take": 1200}
# The longest wait of a refused leaf.
REFUSED_WAIT_SECS = 600


def yes_or_no(value: object) -> str:
    return "yes" if value else "no"


class Phases:
    """A running formation, with one public method for each phase."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.options = fleet.options
        self.devices = fleet.devices
        self.report = fleet.report
        self.formation = Formation(fleet)
        self.idle_traffic = Traffic()

    def idle(self) -> None:
        """Nobody writes."""
        fewest = len(self.devices)
        with self._hub_load("idle"), self.fleet.counting() as self.idle_traffic:
            end = time.monotonic() + self.options.seconds
            while time.monotonic() < end:
                fewest = min(fewest, self.formation.count_connected())
                time.sleep(min(5.0, max(0.0, end - time.monotonic())))
        self.fleet.report_daily("idle", self.idle_traffic)
        self.report("idle: fewest devices with a hub", fewest)

    def outage(self) -> None:
        """One device loses its link for --outage-secs."""
        absent, *others = self.devices
        with self.fleet.counting() as whole:
            self.fleet.network.set_offline([absent.host])
            time.sleep(self.options.outage_secs)
            # Both ends may not have noticed a short outage, so only a write shows that the link works again.
            absent.must("PUT", f"/documents/positions/{absent.name}:back", position())
            with self.fleet.counting() as returning:
                self.fleet.network.set_offline([])
                back = until(PATIENCE_SECS, lambda: self.fleet.hubs[0].get(f"positions/{absent.name}:back") is not None)
                time.sleep(max(0.0, min(60.0, self.options.seconds) - (back or PATIENCE_SECS)))
        phase = f"outage of {self.options.outage_secs:g} s"
        self.report(f"{phase}: s until the device is back", back)
        self.report(f"{phase}: kB for its return, beyond idle", self._beyond_idle_kb(returning, [absent]))
        self.report(f"{phase}: kB for each other device, with idle", whole.mean(others) / 1000)
        self.report(f"{phase}: kB for each other device, beyond idle", self._beyond_idle_kb(whole, others))

    def write(self) -> None:
        """Each device overwrites its position at --rate."""
        with self._hub_load("write"):
            last = self.fleet.drive(lambda device, document: device.put(f"positions/{device.name}", document))
        time.sleep(ARRIVAL_SECS)
        self.report(f"write: last positions at all hubs, {ARRIVAL_SECS} s later", self._count_arrived(last))
        self.report("write: MB of memory of a device", statistics.fmean(it.memory_kb() for it in self.devices) / 1000)

    def burst(self) -> None:
        """All devices write a position at once, and a hub writes an order for each."""
        orders = [{"op": "put", "collection": "orders", "id": f"{it.name}:new", "document": {}} for it in self.devices]
        self.fleet.hubs[0].must("POST", "/batch", {"operations": orders})
        written = self._write_all_positions()
        time.sleep(ARRIVAL_SECS)
        self.report(f"burst: positions at all hubs after {ARRIVAL_SECS} s", self._count_arrived(written))
        delivered = sum(it.get(f"orders/{it.name}:new") is not None for it in self.devices)
        self.report(f"burst: orders at their devices after {ARRIVAL_SECS} s", delivered)

    def isolation(self) -> None:
        """One device shows what it has of the others, and tries to overwrite the position of one."""
        device, *others = self.devices
        self._write_all_positions()
        time.sleep(ARRIVAL_SECS)
        self.report("isolation: a device has its own orders", yes_or_no(device.get(f"orders/{device.name}:0")))
        for collection, suffix in ("positions", ""), ("orders", ":0"):
            found = sum(device.get(f"{collection}/{it.name}{suffix}") is not None for it in others)
            self.report(f"isolation: {collection} of others", found)
        for what, route in ("member records", "/members"), ("presence", "/topology"), ("peers", "/peers"):
            status, answer = device.call("GET", route)
            text = json.dumps(answer)
            named = sum(it.name in text for it in others)
            self.report(f"isolation: {what} of others", named if status == 200 else f"no answer ({status})")
        self.report("isolation: the device is in sync", yes_or_no(device.call("GET", "/sync")[1].get("in_sync")))

        name = f"positions/{others[0].name}"
        wrong = {"position": "wrong"}
        status = device.call("PUT", f"/documents/{name}", wrong)[0]
        arrived = until(ARRIVAL_SECS, lambda: any(hub.get(name) == wrong for hub in self.fleet.hubs))
        self.report("isolation: it overwrites the position of another", f"no ({status})" if arrived is None else "yes")

    def restart(self) -> None:
        """The hub with the most devices gets SIGTERM, and starts again."""
        hub = self.formation.busiest_hub()
        with self.fleet.counting() as traffic:
            begin = time.monotonic()
            hub.stop(signal.SIGTERM)
            hub.start_node(self.options.program)
            are_back = until(PATIENCE_SECS, self.formation.are_all_connected) is not None
            back = time.monotonic() - begin if are_back else None
            time.sleep(self.options.settle_secs)
        self.report("restart: s until each device has a hub", back)
        self.report("restart: kB, beyond idle", self._beyond_idle_kb(traffic, self.devices))

    def kill(self) -> None:
        """The hub with the most devices gets SIGKILL during writes with distinct ids, and stays down."""
        killed = self.formation.busiest_hub()
        survivor = next(hub for hub in self.fleet.hubs if hub is not killed)
        numbers = itertools.count()
        acknowledged: list[str] = []

        def write_new(device: Machine) -> None:
            name = f"positions/{device.name}:{next(numbers)}"
            if device.put(name, position()):
                acknowledged.append(name)

        self.report("kill: devices at the killed hub", len(self.formation.devices_at(killed)))
        with self.fleet.writing(write_new):
            time.sleep(ARRIVAL_SECS)
            killed.stop(signal.SIGKILL)
            begin = time.monotonic()
            # So that the time includes the failover of each device, also at a low rate.
            self._for_all_devices(write_new)
            is_caught_up = not wait_for_documents(survivor, acknowledged)
            seconds = time.monotonic() - begin if is_caught_up else None
        self.report("kill: s until the other hub has all writes up to the kill", seconds)
        self.report("kill: acknowledged writes", len(acknowledged))
        self.report("kill: of these, lost", len(wait_for_documents(survivor, acknowledged)))

    def silence(self) -> None:
        """No hub answers. Then they all return."""
        for hub in self.fleet.hubs:
            hub.send_signal(signal.SIGSTOP)
        self._count_after("silence", SILENCE_SETTLE_SECS)
        for hub in self.fleet.hubs:
            hub.send_signal(signal.SIGCONT)
        self._await_return("silence", 2 * PATIENCE_SECS)

    def refusal(self) -> None:
        """All hubs refuse all devices for the cause in --refusal. Then the hubs are corrected."""
        cause = self.options.refusal
        phase = f"refusal ({cause})"
        if cause == "revoked":
            for device in self.devices:
                self.fleet.hubs[0].must("POST", "/members/revoke", {"name": device.name})
            self._count_after(phase, REFUSALS[cause])
            return
        before = [(hub, hub.name, hub.folder, dict(hub.variables)) for hub in self.fleet.hubs]
        secret = base64.b64encode(os.urandom(32)).decode()
        for hub in self.fleet.hubs:
            hub.stop(signal.SIGTERM)
        for hub in self.fleet.hubs:
            hub.folder /= "refusing"
            hub.folder.mkdir()
            hub.variables |= {"PEAT_DISCOVERY": "none", "PEAT_STATIC_PEERS": ""}
            if cause == "secret":
                hub.variables["PEAT_FORMATION_SECRET"] = secret
            elif cause == "take":
                hub.variables["PEAT_TAKE"] = "reference"
            else:
                hub.name += "-renamed"
            hub.start_node(self.options.program)
        self._count_after(phase, REFUSALS[cause])
        for hub, name, folder, variables in before:
            hub.stop(signal.SIGTERM)
            hub.name, hub.folder, hub.variables = name, folder, variables
            hub.start_node(self.options.program)
        self._await_return(phase, REFUSED_WAIT_SECS + PATIENCE_SECS)

    def _count_after(self, phase: str, settle_secs: float) -> None:
        with self.fleet.counting() as beginning:
            time.sleep(settle_secs)
        self.report(f"{phase}: kB in the first {settle_secs} s", beginning.mean(self.devices) / 1000)
        with self.fleet.counting() as traffic:
            time.sleep(self.options.seconds)
        self.fleet.report_daily(phase, traffic)

    def _await_return(self, phase: str, limit_secs: float) -> None:
        # A hub can still list a connection that its device has given up, so only a write shows the return.
        written = self._write_all_positions()
        back = until(limit_secs, lambda: self._count_arrived(written) == len(written), 2)
        self.report(f"{phase}: s until each device is back", back)

    @contextmanager
    def _hub_load(self, phase: str) -> Iterator[None]:
        """Reports the CPU time of the hubs during the block, and their memory after it."""
        hubs = self.fleet.hubs
        before = [hub.cpu_secs() for hub in hubs]
        begin = time.monotonic()
        yield
        seconds = time.monotonic() - begin
        shares = [(hub.cpu_secs() - then) / seconds for hub, then in zip(hubs, before, strict=True)]
        self.report(f"{phase}: % of a core, by hub", "; ".join(f"{100 * share:.1f}" for share in shares))
        memory_kb = [hub.memory_kb() for hub in hubs]
        self.report(f"{phase}: MB of memory, by hub", "; ".join(f"{kb / 1000:.0f}" for kb in memory_kb))
        # A leaf is connected to one hub, and other devices to all.
        links = sum(len(self.formation.devices_at(hub)) for hub in hubs)
        growth_kb = sum(memory_kb) - sum(self.formation.memory_without_devices_kb)
        self.report(f"{phase}: kB of memory of a hub for a connected device", round(growth_kb / max(1, links)))

    def _beyond_idle_kb(self, traffic: Traffic, devices: Sequence[Machine]) -> float:
        idle_bytes = self.idle_traffic.mean(devices) / self.idle_traffic.seconds * traffic.seconds
        return (traffic.mean(devices) - idle_bytes) / 1000

    def _for_all_devices(self, act: Callable[[Machine], object]) -> None:
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(act, self.devices))

    def _write_all_positions(self) -> dict[Machine, Json]:
        positions = {device: position() for device in self.devices}
        self._for_all_devices(lambda it: it.must("PUT", f"/documents/positions/{it.name}", positions[it]))
        return positions

    def _count_arrived(self, positions: dict[Machine, Json]) -> int:
        return sum(
            all(hub.get(f"positions/{device.name}") == document for hub in self.fleet.hubs)
            for device, document in positions.items()
        )


def wait_for_documents(hub: Machine, names: Sequence[str]) -> list[str]:
    """Waits until a hub has the documents that are in the list now. Returns those that it still lacks at the limit."""
    missing = deque(names)

    def has_all() -> bool:
        # Stops at the first missing one, so that waiting adds little load.
        while missing and hub.get(missing[0]) is not None:
            missing.popleft()
        return not missing

    until(PATIENCE_SECS, has_all, 0.1)
    return [name for name in missing if hub.get(name) is None]


# In the order in which they run. The hub of `kill` stays down, and the devices of `refusal` can stay revoked.
PHASES: dict[str, Callable[[Phases], None]] = {
    "idle": Phases.idle,
    "outage": Phases.outage,
    "write": Phases.write,
    "burst": Phases.burst,
    "isolation": Phases.isolation,
    "restart": Phases.restart,
    "kill": Phases.kill,
    "silence": Phases.silence,
    "refusal": Phases.refusal,
}
# These take long, and run only if --phases names them.
ON_REQUEST = {"silence", "refusal"}
# These subtract the traffic of `idle`.
AFTER_IDLE = {"outage", "restart"}


def measure_nodes(fleet: Fleet) -> None:
    phases = Phases(fleet)
    for name in fleet.options.phases:
        PHASES[name](phases)
