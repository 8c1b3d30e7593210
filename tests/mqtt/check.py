"""Feeds a device from Mosquitto while each process stops once. tests/mqtt/run runs this."""

import hashlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from node_logs import Log, logs_kept_on_failure
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion
from ports import reserve_port

EXAMPLE = Path(__file__).resolve().parents[2] / "examples/mqtt/from_mqtt.py"
NODE = os.environ["NODE"]
PATIENCE_SECS = 60
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(holds: Callable[[], bool], describe: Callable[[], str]) -> None:
    deadline = time.monotonic() + PATIENCE_SECS
    while not holds():
        assert time.monotonic() < deadline, f"timeout: {describe()}"
        time.sleep(0.05)


def wait_for_port(port: int, program: "Program") -> None:
    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    until(is_open, program.log.read_text)


class Program:
    """A process that can stop and start again."""

    def __init__(self, name: str, command: list[str], **variables: str) -> None:
        self.log = Log(name)
        self.command = command
        self.variables = {"PATH": os.environ["PATH"], **variables}
        self.start()

    def start(self) -> None:
        with self.log.new_run() as log:
            self.process = subprocess.Popen(self.command, env=self.variables, stdout=log, stderr=log)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait()

    def wait_for_line(self, text: str) -> None:
        until(lambda: text in self.log.read_text(), self.log.read_text)


def invite(node_port: int) -> str:
    """Returns the invitation of a device that may write only its own sensors."""
    secret = subprocess.check_output([NODE, "secret"], text=True).strip()
    command = [NODE, "invite", "truck-7", "--own", "sensors"]
    # With the default port, the command would also tell a node that happens to run on this machine.
    variables = {"PEAT_FORMATION_SECRET": secret, "PEAT_BROKER_PORT": str(node_port)}
    return subprocess.check_output(command, env=variables, text=True, stderr=subprocess.DEVNULL).strip()


class Truck:
    """A broker, a node, the example between them, and the documents that the node must have."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.expected: dict[str, object] = {}

        self.broker_port = reserve_port()
        settings = folder / "mosquitto.conf"
        # As root, Mosquitto would change to a user that cannot write to the folder.
        settings.write_text(
            f"user root\nlistener {self.broker_port} 127.0.0.1\nallow_anonymous true\n"
            f"persistence true\npersistence_location {folder}/\n"
        )
        self.broker = Program("broker", ["mosquitto", "-c", str(settings)])
        cleanup.callback(self.broker.stop)
        wait_for_port(self.broker_port, self.broker)

        self.node_port = reserve_port()
        self.node = Program(
            "node",
            [NODE],
            PEAT_FORMATION_SECRET=invite(self.node_port),
            PEAT_DATA_DIR=str(folder / "data"),
            PEAT_DISCOVERY="none",
            PEAT_BROKER_PORT=str(self.node_port),
            PEAT_IROH_BIND_PORT="0",
        )
        cleanup.callback(self.node.stop)
        self.node.wait_for_line("Broker listening")
        self.reader = self.create_token("--name", "test", "--read", "sensors")
        writer = self.create_token("--name", "mqtt", "--write", "sensors")

        places = ["--node", f"http://127.0.0.1:{self.node_port}", "--broker-port", str(self.broker_port)]
        command = [sys.executable, str(EXAMPLE), "cabin/#", "--prefix", "truck-7", *places]
        self.example = Program("example", command, PEAT_TOKEN=writer)
        cleanup.callback(self.example.stop)
        self.example.wait_for_line("Subscribed")

    def create_token(self, *options: str) -> str:
        return subprocess.check_output([NODE, "token", "create", *options], env=self.node.variables, text=True).strip()

    def publish(self, messages: list[tuple[str, bytes]]) -> None:
        """Returns when the broker has acknowledged all messages."""
        sensor = Client(CallbackAPIVersion.VERSION2)
        sensor.connect("127.0.0.1", self.broker_port)
        sensor.loop_start()
        for sent in [sensor.publish(topic, payload, qos=1) for topic, payload in messages]:
            sent.wait_for_publish(PATIENCE_SECS)
        sensor.disconnect()
        sensor.loop_stop()

    def publish_readings(self, group: str) -> None:
        """Publishes more than the broker sends without an answer. Only the last sensors get a second value."""
        for value, sensors in (1, range(40)), (2, range(30, 40)):
            self.publish([(f"cabin/{group}/{n}", b"%d" % value) for n in sensors])
            self.expected |= {f"truck-7:cabin:{group}:{n}": {"value": value} for n in sensors}

    def documents(self) -> dict[str, object]:
        url = f"http://127.0.0.1:{self.node_port}/api/v1/documents/sensors?limit=1000"
        request = urllib.request.Request(url, headers={"authorization": f"Bearer {self.reader}"})
        try:
            with DIRECT.open(request) as answer:
                return {it["id"]: it["document"] for it in json.load(answer)["documents"]}
        except OSError:
            return {}

    def wait_for_all(self) -> None:
        until(
            lambda: self.documents() == self.expected,
            lambda: f"{self.documents()} is not {self.expected}\n{self.example.log.read_text()}",
        )


def each_kind_of_payload_becomes_a_document(truck: Truck) -> None:
    long = "long" * 100
    digest = hashlib.sha256(f"cabin/{long}".encode()).hexdigest()
    cases: list[tuple[str, bytes, str, object]] = [
        ("air", b'{"celsius": 4.5}', "air", {"celsius": 4.5}),
        ("door/left", b"open", "door:left", {"value": "open"}),
        ("door:left", b"17", "door=3Aleft", {"value": 17}),
        ("tür 1", b"NaN", "t=C3=BCr=201", {"value": "NaN"}),
        ("raw", b"\xff\x00", "raw", {"value": {"$bytes": "/wA="}}),
        ("sim", b"89000000001234567890", "sim", {"value": "89000000001234567890"}),
        ("modem", b'{"sim": 89000000001234567890, "db": -7}', "modem", {"sim": "89000000001234567890", "db": -7}),
        ("tag", b"12E4", "tag", {"value": "12E4"}),
        ("time", b"1740823200.123456789", "time", {"value": "1740823200.123456789"}),
        ("floats", b"[21.300000000000001,1e+3,1e999,1e-999]", "floats", {"value": [21.3, 1000, "1e999", "1e-999"]}),
        ("tagged", b'{"at": {"$timestamp": 5}}', "tagged", {"value": '{"at": {"$timestamp": 5}}'}),
        ("half", rb'"\ud800"', "half", {"value": r'"\ud800"'}),
        ("deep", b"[" * 99 + b"]" * 99, "deep", {"value": "[" * 99 + "]" * 99}),
        (long, b"1", f"{long[:161]}~{digest[:16]}", {"value": 1}),
    ]
    truck.publish([(f"cabin/{topic}", payload) for topic, payload, _, _ in cases])
    truck.expected |= {f"truck-7:cabin:{name}": document for _, _, name, document in cases}
    truck.wait_for_all()


def messages_survive_a_crash_of_the_example_while_the_node_is_down(truck: Truck) -> None:
    # So that the log has only what follows.
    truck.example.stop()
    truck.node.stop()
    truck.example.start()
    truck.publish_readings("crash")
    truck.example.wait_for_line("Cannot write")
    truck.example.stop()
    truck.example.start()
    truck.example.wait_for_line("Cannot write")
    truck.node.start()
    truck.wait_for_all()


def example_continues_after_a_restart_of_the_broker(truck: Truck) -> None:
    truck.broker.stop(signal.SIGTERM)
    truck.broker.start()
    wait_for_port(truck.broker_port, truck.broker)
    truck.publish_readings("restart")
    truck.wait_for_all()


def invalid_message_does_not_block_later_ones(truck: Truck) -> None:
    truck.publish([("cabin/video", b"x" * 5_000_000)])
    truck.publish_readings("later")
    truck.wait_for_all()
    truck.example.wait_for_line("Dropped an invalid message")


def topics_that_are_no_longer_named_are_forgotten_and_waiting_messages_stay(truck: Truck) -> None:
    truck.example.stop()
    truck.publish([("cabin/camera", b"private")])
    truck.publish_readings("kept")
    truck.example.command[2] = "cabin/kept/+"
    truck.example.start()
    truck.wait_for_all()
    truck.publish([("cabin/microphone", b"private"), ("cabin/kept/last", b"1")])
    truck.expected["truck-7:cabin:kept:last"] = {"value": 1}
    truck.wait_for_all()
    assert "microphone" not in truck.example.log.read_text(), "the broker still sends other topics"


def main() -> None:
    with logs_kept_on_failure("mqtt"), tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
        truck = Truck(Path(folder), cleanup)
        for test in (
            each_kind_of_payload_becomes_a_document,
            messages_survive_a_crash_of_the_example_while_the_node_is_down,
            example_continues_after_a_restart_of_the_broker,
            invalid_message_does_not_block_later_ones,
            topics_that_are_no_longer_named_are_forgotten_and_waiting_messages_stay,
        ):
            test(truck)
            print(f"ok: {test.__name__}")


if __name__ == "__main__":
    main()
