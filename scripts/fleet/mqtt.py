"""The same positions with Mosquitto, for comparison: TLS, QoS 1, retained messages."""

import os
import shutil
import subprocess
import sys
import time

from fleet import Fleet
from machine import Json, Machine, compact

MQTT_PHASES = ("idle", "write")


def find(program: str) -> str:
    # Debian has the broker in /usr/sbin.
    return shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin") or sys.exit(f"{program} is not installed")


def start_broker(broker: Machine) -> list[str]:
    """Starts Mosquitto, and returns the arguments with which a client reaches it."""
    key, certificate, settings = (broker.folder / name for name in ("key", "certificate", "settings"))
    command = [find("openssl"), "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-noenc"]
    command += ["-subj", "/CN=hub", "-addext", f"subjectAltName=IP:{broker.host.address}"]
    if not certificate.exists():
        subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    settings.write_text(f"user root\nallow_anonymous true\nlistener 8883\ncertfile {certificate}\nkeyfile {key}\n")
    broker.start(find("mosquitto"), "-c", str(settings))
    time.sleep(1)
    return ["-h", broker.host.address, "-p", "8883", "--cafile", str(certificate)]


def publish(device: Machine, document: Json) -> bool:
    assert device.process.stdin
    return device.process.stdin.write(f"{compact(document)}\n".encode()) > 0


def measure_mqtt(fleet: Fleet) -> None:
    broker = fleet.hubs[0]
    arguments = start_broker(broker)
    memory_without_devices_kb = broker.memory_kb()
    with fleet.counting() as traffic:
        for device in fleet.devices:
            topic = f"positions/{device.name}"
            device.start(find("mosquitto_pub"), *arguments, "-i", device.name, "-q", "1", "-r", "-t", topic, "-l")
        time.sleep(5)
    fleet.report("start: kB", traffic.mean(fleet.devices) / 1000)

    if "idle" in fleet.options.phases:
        with fleet.counting() as traffic:
            time.sleep(fleet.options.seconds)
        fleet.report_daily("idle", traffic)

    if "write" in fleet.options.phases:
        last = fleet.drive(publish)
        time.sleep(1)
        subscribe = [find("mosquitto_sub"), *arguments, "-t", "positions/#", "-C", str(len(last)), "-W", "5"]
        retained = broker.host.namespace.run(*subscribe, check=False).split()
        fleet.report("write: last positions at the broker", sum(compact(it) in retained for it in last.values()))
        growth_kb = broker.memory_kb() - memory_without_devices_kb
        fleet.report("write: kB of memory of the broker for a device", round(growth_kb / len(fleet.devices)))
