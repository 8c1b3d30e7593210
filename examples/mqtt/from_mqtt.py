"""Writes the messages of an MQTT broker to a node, one document for each topic. See docs/guides/sensor-data.md.

A message is acknowledged to the broker only when the node has it on disk. So after a crash of this program or of the
node, the broker sends it again, and the repeated PUT does no harm.

The program logs in with the token in PEAT_TOKEN. To create one, run this where the node's PEAT_FORMATION_SECRET is set:

    export PEAT_TOKEN=$(peat-mesh-node token create --name mqtt --write sensors)
"""

import argparse
import base64
import hashlib
import http.client
import json
import logging
import os
import re
import sys
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from decimal import Decimal

from paho.mqtt.client import Client, ConnectFlags, MQTTMessage, topic_matches_sub
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

SESSION_NEVER_EXPIRES = 0xFFFFFFFF
RETRY_SECS_MAX = 5.0
# The node will never take such a message. All other errors can end: a full disk, a restart, or missing rights.
INVALID_MESSAGE = {400, 413, 422}
# Limits of a node.
ID_BYTES_MAX = 192
DOCUMENT_BYTES_MAX = 4 * 1024 * 1024
INTEGERS = range(-(2**63), 2**64)
# No 64-bit float needs more digits.
FLOAT_DIGITS_MAX = 17
# Earlier filters are found if their wildcards are within so many levels. Each level doubles the candidates.
WILDCARD_LEVELS_MAX = 8
# Filters can begin with this, but the topics of their messages do not.
BROKER_PREFIX = re.compile(r"^\$(share/[^/]+|queue|exclusive)/")

log = logging.getLogger("from_mqtt")


def id_of(prefix: str, topic: str) -> str:
    """Returns `truck-7:cabin:door` for `cabin/door`. Bytes that an id cannot have become `=` and two hex digits."""
    escaped = re.sub(rb"[^\w./-]", lambda found: b"=%02X" % ord(found[0]), topic.encode())
    whole = f"{prefix}:{escaped.decode().replace('/', ':')}"
    end = f"~{hashlib.sha256(escaped).hexdigest()[:16]}"
    return whole if len(whole) <= ID_BYTES_MAX else whole[: ID_BYTES_MAX - len(end)] + end


def exact_integer(text: str) -> int | str:
    return int(text) if int(text) in INTEGERS else text


def exact_float(text: str) -> float | str:
    """Returns a float that has these digits, or else the text. C prints the float 21.3 as 21.300000000000001."""
    digits_count = min(len(Decimal(text).as_tuple().digits), FLOAT_DIGITS_MAX)
    number = float(text)
    return number if Decimal(text) in (Decimal(repr(number)), Decimal(f"{number:.{digits_count}g}")) else text


def encoded(document: object) -> bytes:
    return json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()


def bodies_of(payload: bytes | bytearray) -> list[bytes]:
    """Returns documents for a payload, the best one first. What is no JSON object goes into the field `value`."""
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        return [encoded({"value": {"$bytes": base64.b64encode(payload).decode()}})]
    # A node refuses some JSON, such as {"$timestamp": 5} in a field, but no text.
    as_text = encoded({"value": text})
    # 12E4 is the hex number of a tag. Programs print floats with a point or a sign.
    if re.fullmatch(r"\d+[eE]\d+", text.strip()):
        return [as_text]
    try:
        value = json.loads(text, parse_int=exact_integer, parse_float=exact_float, parse_constant=str)
        return [encoded(value if isinstance(value, dict) else {"value": value}), as_text]
    except (ValueError, ArithmeticError, RecursionError):
        return [as_text]


def filters_of(topic: str) -> set[str]:
    """Returns the filters that match a topic."""
    levels = topic.split("/")
    starts: list[list[str]] = [[]]
    filters = {"#"}
    for level in levels[:WILDCARD_LEVELS_MAX]:
        starts = [[*start, choice] for start in starts for choice in (level, "+")]
        filters |= {"/".join([*start, "#"]) for start in starts}
    return filters | {"/".join(start + levels[WILDCARD_LEVELS_MAX:]) for start in starts}


@dataclass(frozen=True)
class Bridge:
    """The callbacks of the MQTT client. They run in one thread, so messages are written in their order."""

    topics: list[str]
    collection_url: str
    prefix: str

    def on_connect(self, client: Client, _data: None, _flags: ConnectFlags, reason: ReasonCode, _: object) -> None:
        if reason.is_failure:
            sys.exit(f"the broker refuses the connection: {reason}")
        # A retained message can be older than the last one, so only a new subscription gets it.
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_SEND_IF_NEW_SUB)
        client.subscribe([(topic, options) for topic in self.topics])

    def on_subscribe(self, _client: Client, _data: None, _mid: int, reasons: list[ReasonCode], _: object) -> None:
        for topic, reason in zip(self.topics, reasons, strict=True):
            if reason.value != 1:
                sys.exit(f"the broker does not send {topic} with QoS 1: {reason}")
            log.info("Subscribed to %s", topic)

    def on_message(self, client: Client, _data: None, message: MQTTMessage) -> None:
        if any(topic_matches_sub(BROKER_PREFIX.sub("", named), message.topic) for named in self.topics):
            self.store(message)
        else:
            # The session has a filter of an earlier run, which would fill its queue. MQTT cannot list the filters,
            # and a clean session would lose the messages that wait. So this ends each filter that it can be.
            log.info("Unsubscribing from %s, which is no longer named", message.topic)
            client.unsubscribe(sorted(filters_of(message.topic) - set(self.topics)))
        client.ack(message.mid, message.qos)

    def store(self, message: MQTTMessage) -> None:
        pause_secs = 0.1
        # If the broker closes the connection meanwhile, the client connects again, and gets the message once more.
        while cause := self.write(message):
            log.warning("Cannot write %s, and will try again: %s", message.topic, cause)
            time.sleep(pause_secs)
            pause_secs = min(2 * pause_secs, RETRY_SECS_MAX)

    def write(self, message: MQTTMessage) -> str | None:
        """Sends a message to the node. Returns the cause if it must be sent again."""
        headers = {"content-type": "application/json"}
        if token := os.environ.get("PEAT_TOKEN"):
            headers["authorization"] = f"Bearer {token}"
        url = f"{self.collection_url}/{id_of(self.prefix, message.topic)}"
        cause = f"its document has more than {DOCUMENT_BYTES_MAX} bytes"
        for body in bodies_of(message.payload):
            # The node would close the connection early, which looks like a failure that can end.
            if len(body) > DOCUMENT_BYTES_MAX:
                continue
            try:
                urllib.request.urlopen(urllib.request.Request(url, body, headers, method="PUT"), timeout=30).close()
            except urllib.error.HTTPError as refusal:
                cause = f"{refusal.code} {refusal.read().decode(errors='replace')}"
                # A proxy refuses with a page, and its operator can raise its limits.
                if refusal.code not in INVALID_MESSAGE or refusal.headers.get_content_type() != "application/json":
                    return cause
            except (OSError, http.client.HTTPException) as failure:
                return repr(failure)
            else:
                return None
        # Otherwise, it would block all later messages.
        log.warning("Dropped an invalid message of %s: %s", message.topic, cause)
        return None


def name(text: str) -> str:
    """Checks a collection or a prefix. With an invalid one, the node would refuse each message."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", text):
        raise argparse.ArgumentTypeError("use up to 64 letters, digits and - _ ., and begin with a letter or digit")
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("topics", nargs="+", metavar="TOPIC", help="topic filters, such as 'cabin/#'")
    parser.add_argument("--prefix", type=name, required=True, help="prefix of the ids; usually the name of the device")
    parser.add_argument("--collection", type=name, default="sensors", help="default: %(default)s")
    parser.add_argument("--node", default="http://127.0.0.1:8081", help="default: %(default)s")
    parser.add_argument("--broker", default="127.0.0.1", help="default: %(default)s")
    parser.add_argument("--broker-port", type=int, default=1883, help="default: %(default)s")
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")

    bridge = Bridge(given.topics, f"{given.node.rstrip('/')}/api/v1/documents/{given.collection}", given.prefix)
    # The broker keeps the messages for this client id while the program is down.
    client_id = f"peat-mesh/{given.collection}/{given.prefix}"
    client = Client(CallbackAPIVersion.VERSION2, client_id, protocol=MQTTProtocolVersion.MQTTv5, manual_ack=True)
    client.on_connect = bridge.on_connect
    client.on_subscribe = bridge.on_subscribe
    client.on_message = bridge.on_message
    client.on_connect_fail = lambda *_: log.warning("Cannot reach the broker, and will try again")
    client.reconnect_delay_set(max_delay=int(RETRY_SECS_MAX))
    session = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    session.SessionExpiryInterval = SESSION_NEVER_EXPIRES
    client.connect_async(given.broker, given.broker_port, clean_start=False, properties=session)
    client.loop_forever(retry_first_connection=True)


if __name__ == "__main__":
    main()
