"""Starts a formation of hubs and invited devices."""

import base64
import os
import time

from fleet import Fleet, position
from machine import Json, Machine, until

REFERENCE_DOCUMENTS = 200
ORDERS_PER_DEVICE = 5
BATCH_OPERATIONS = 500
# iroh looks for a direct path once a minute.
DIRECT_AGAIN_SECS = 90

# The rights in an invitation or a group, by layout.
RIGHTS: dict[str, Json] = {
    "leaf": {"own": ["orders", "positions"], "read": ["reference"]},
    "group": {"own": ["orders", "positions"], "read": ["reference"]},
    "rights": {"read": ["orders", "reference"], "write": ["positions"]},
    "star": {"read": ["*"], "write": ["*"]},
}


class Formation:
    """The running nodes of a fleet."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.addresses = [f"{hub.name}@{hub.host.address}:11204" for hub in fleet.hubs]
        self.relay_urls = ",".join(f"https://{relay.host.address}:3340" for relay in fleet.relays)
        self._start_hubs()
        self._fill()
        for device in fleet.devices:
            self._invite(device)
        time.sleep(2)
        self.memory_without_devices_kb = [hub.memory_kb() for hub in fleet.hubs]
        if fleet.options.relay in ("needed", "earlier"):
            fleet.network.block_udp(True)
        with fleet.counting() as traffic:
            for device in fleet.devices:
                device.start_node(fleet.options.program)
            if not fleet.options.syncs:
                until(60, self.are_all_connected)
            if fleet.options.relay == "earlier":
                fleet.network.block_udp(False)
                time.sleep(DIRECT_AGAIN_SECS)
            time.sleep(fleet.options.settle_secs)
        fleet.report("start: kB", traffic.mean(fleet.devices) / 1000)
        if not fleet.options.syncs:
            fleet.report("start: devices, by hub", "; ".join(str(len(self.devices_at(hub))) for hub in fleet.hubs))

    def _start_hubs(self) -> None:
        options = self.fleet.options
        variables = {
            "PEAT_FORMATION_SECRET": base64.b64encode(os.urandom(32)).decode(),
            "PEAT_DISCOVERY": "static",
            "PEAT_STATIC_PEERS": ",".join(self.addresses),
            "PEAT_START_ALONE": "true",
            "PEAT_IROH_RELAY_URLS": self.relay_urls,
        }
        for relay in self.fleet.relays:
            relay.variables = {"PEAT_FORMATION_SECRET": variables["PEAT_FORMATION_SECRET"]}
            relay.start(options.program, "relay")
        # A star shows what the defaults do.
        if options.layout != "star":
            variables["PEAT_SITE"] = "center"
        for hub in self.fleet.hubs:
            hub.variables = variables | options.variables
            hub.start_node(options.program)

    def _fill(self) -> None:
        hub = self.fleet.hubs[0]
        hub.must("PUT", "/collections/positions", {"history": "latest"})
        documents = [("reference", f"depot-{n}", {"name": f"Depot {n}"}) for n in range(REFERENCE_DOCUMENTS)]
        documents += [
            ("orders", f"{device.name}:{n}", {"driver": device.name, "state": "open"})
            for device in self.fleet.devices
            for n in range(ORDERS_PER_DEVICE)
        ]
        documents += [("positions", f"absent-{n}", {}) for n in range(self.fleet.options.absent)]
        operations = [
            {"op": "put", "collection": collection, "id": name, "document": fields | position()}
            for collection, name, fields in documents
        ]
        for first in range(0, len(operations), BATCH_OPERATIONS):
            hub.must("POST", "/batch", {"operations": operations[first : first + BATCH_OPERATIONS]})

    def _invite(self, device: Machine) -> None:
        options = self.fleet.options
        request = {"peers": self.addresses} | RIGHTS[options.layout]
        interval = f"{options.seconds:g}s" if options.syncs else None
        if options.layout == "group":
            self.fleet.hubs[0].must(
                "PUT", "/groups/devices", request | ({"sync_interval": interval} if interval else {})
            )
            request = {"group": "devices"}
        request |= {"name": device.name}
        invitation = self.fleet.hubs[0].must("POST", "/members/invite", request)["invitation"]
        variables = {"PEAT_FORMATION_SECRET": invitation, "PEAT_IROH_RELAY_URLS": self.relay_urls}
        if interval and options.layout != "group":
            variables["PEAT_SYNC_INTERVAL"] = interval
        device.variables = variables | options.variables

    def devices_at(self, hub: Machine) -> set[str]:
        return hub.peers() & {device.name for device in self.fleet.devices}

    def count_connected(self) -> int:
        """Returns the number of devices that are connected to some hub."""
        return len({name for hub in self.fleet.hubs for name in self.devices_at(hub)})

    def are_all_connected(self) -> bool:
        return self.count_connected() == len(self.fleet.devices)

    def busiest_hub(self) -> Machine:
        return max(self.fleet.hubs, key=lambda hub: len(self.devices_at(hub)))
