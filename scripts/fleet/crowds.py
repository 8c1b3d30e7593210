"""One hub and its devices, as nodes or with Mosquitto. All devices share one address behind the NAT."""

import base64
import os
import signal
import subprocess
import sys
from abc import ABC, abstractmethod
from pathlib import Path

from machine import Machine, until
from mqtt import find, start_broker
from network import Network

FIRST_PORT = 10_000


class Crowd(ABC):
    """`launcher` has the words before the command of the hub."""

    def __init__(self, network: Network, count: int, folder: Path, launcher: list[str]) -> None:
        self.hub = Machine("hub", network.add_hub(0), folder)
        self.hub.launcher = launcher
        host = network.add_device(0)
        self.devices = [Machine(f"truck-{n:04}", host, folder, FIRST_PORT + n) for n in range(count)]

    def close(self) -> None:
        # All at once: devices that outlive their hub dial it, which can take all CPU for minutes.
        for device in self.devices:
            device.send_signal(signal.SIGKILL)
        for machine in [self.hub, *self.devices]:
            machine.stop()

    @abstractmethod
    def start_hub(self) -> None:
        """Starts the hub, also after a crash."""

    @abstractmethod
    def start_device(self, device: Machine) -> None:
        """Starts a device, and does not wait for it."""

    @abstractmethod
    def publish(self, name: str) -> None:
        """Writes a document for all devices at the hub."""

    @abstractmethod
    def has(self, device: Machine, name: str) -> bool:
        """Returns whether a device has that document. This costs the hub nothing."""


class LeafCrowd(Crowd):
    def prepare(self, hub_program: str, leaf_program: str) -> None:
        self.hub_program = hub_program
        self.leaf_program = leaf_program
        secret = {"PEAT_FORMATION_SECRET": base64.b64encode(os.urandom(32)).decode()}
        address = f"hub@{self.hub.host.address}:11204"
        self.hub.variables = secret | {"PEAT_SITE": "center", "PEAT_DISCOVERY": "static", "PEAT_STATIC_PEERS": address}
        for device in self.devices:
            invite = [hub_program, "invite", device.name, "--own", "positions,orders", "--read", "prices"]
            with device.host.namespace.entered():
                done = subprocess.run([*invite, "--peer", address], env=secret, capture_output=True, check=True)
            device.variables = {
                "PEAT_FORMATION_SECRET": done.stdout.decode().strip(),
                "PEAT_DATA_DIR": str(device.folder / "data"),
                "PEAT_DISCOVERY": "static",
                "PEAT_HTTP_ACCESS": "open",
                "PEAT_BROKER_PORT": str(device.port),
                "PEAT_IROH_BIND_PORT": str(device.port),
                "NO_COLOR": "1",
            }

    def start_hub(self) -> None:
        self.hub.start_node(self.hub_program)
        self.hub.must("PUT", "/collections/positions", {"history": "latest"})

    def start_device(self, device: Machine) -> None:
        device.start(self.leaf_program)

    def publish(self, name: str) -> None:
        if until(120, lambda: self.hub.put(f"prices/{name}", {"eur": 1})) is None:
            sys.exit("the hub has accepted no write for 120 s")

    def has(self, device: Machine, name: str) -> bool:
        return device.get(f"prices/{name}") is not None

    def count_positions(self, step: int) -> int:
        return int(self.hub.call("GET", f"/documents/positions?limit=1&filter=doc.step=={step}")[1].get("count", 0))

    def count_disconnects(self) -> int:
        return (self.hub.folder / "log").read_text().count("Peer disconnected")


class MqttCrowd(Crowd):
    def start_hub(self) -> None:
        # mosquitto_sub ends when its TLS connection breaks, so all clients start again after a crash.
        started = [device for device in self.devices if (device.folder / "log").exists()]
        for device in started:
            device.stop()
        self.arguments = [*start_broker(self.hub), "-q", "1"]
        for device in started:
            self.start_device(device)

    def start_device(self, device: Machine) -> None:
        device.start(find("mosquitto_sub"), *self.arguments, "-i", device.name, "-t", "prices/#", "-v")

    def publish(self, name: str) -> None:
        message = ["-r", "-t", f"prices/{name}", "-m", '{"eur":1}']
        self.hub.host.namespace.run(find("mosquitto_pub"), *self.arguments, *message)

    def has(self, device: Machine, name: str) -> bool:
        return f"prices/{name}" in (device.folder / "log").read_text()
