"""The network of a fleet. No namespace has a route out, and all end with this process.

device ──veth── carrier (counters, NAT) ──link── data center ──bridge── hubs
"""

import ctypes
import fcntl
import heapq
import itertools
import json
import math
import os
import random
import select
import signal
import struct
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
TUN_WITHOUT_HEADER = 0x1001
LIBC = ctypes.CDLL(None, use_errno=True)

# Devices reach only the hubs, and nobody can dial a device. `futile` counts what a device sends to other addresses.
CARRIER_RULES = """table ip fleet {
  set up { type ipv4_addr; flags dynamic; counter; }
  set down { type ipv4_addr; flags dynamic; counter; }
  set futile { type ipv4_addr; flags dynamic; counter; }
  set offline { type ipv4_addr; }
  chain from_devices {
    type filter hook prerouting priority -300;
    ip saddr @offline drop
    ip saddr 10.2.0.0/16 ip daddr 10.1.0.0/24 add @up { ip saddr } accept
    ip saddr 10.2.0.0/16 add @futile { ip saddr } drop
    ip daddr 10.2.0.0/16 drop
  }
  chain to_devices {
    type filter hook forward priority 0;
    ip daddr @offline drop
    ip daddr 10.2.0.0/16 add @down { ip daddr }
  }
  chain translate { type nat hook postrouting priority 100; ip saddr 10.2.0.0/16 snat to 10.3.0.1 random; }
}"""


def current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def enter_namespace(fd: int) -> None:
    if LIBC.setns(fd, CLONE_NEWNET):
        sys.exit(f"cannot enter a network namespace: {os.strerror(ctypes.get_errno())}")


class Namespace:
    """A network namespace without a name, so that nothing is left behind."""

    def __init__(self) -> None:
        home = current_namespace()
        if LIBC.unshare(CLONE_NEWNET):
            sys.exit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        self.fd = current_namespace()
        self.path = f"/proc/{os.getpid()}/fd/{self.fd}"
        for setting in "ipv4/ip_forward", "ipv6/conf/default/disable_ipv6":
            with suppress(FileNotFoundError):
                Path("/proc/sys/net", setting).write_text("1")
        enter_namespace(home)
        os.close(home)
        self.ip("link set lo up")

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Moves the calling thread here. Sockets and processes that it creates meanwhile stay here."""
        home = current_namespace()
        enter_namespace(self.fd)
        try:
            yield
        finally:
            enter_namespace(home)
            os.close(home)

    def run(self, *command: str, stdin: str = "", check: bool = True) -> str:
        with self.entered():
            return subprocess.run(command, input=stdin, text=True, check=check, stdout=subprocess.PIPE).stdout

    def ip(self, *lines: str) -> None:
        self.run("ip", "-batch", "-", stdin="\n".join(lines))


@dataclass(frozen=True)
class Host:
    """The place of one machine in the network."""

    namespace: Namespace
    address: str


def open_tunnel(namespace: Namespace) -> int:
    with namespace.entered():
        end = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH", b"wan", TUN_WITHOUT_HEADER))
    namespace.ip("link set wan txqueuelen 20000", "link set wan mtu 1400 up")
    return end


@dataclass(frozen=True)
class Link:
    """The link of each device, in each direction."""

    delay_ms: float
    kbits: float = math.inf
    loss_percent: float = 0


def forward(ends: tuple[int, int], link: Link) -> None:
    """Copies packets between two tunnels until the parent process ends. Not every kernel has netem."""
    parent = os.getppid()
    waiting: list[tuple[float, int, int, bytes]] = []
    numbers = itertools.count()
    # When each flow has sent its queue. All devices share one address, so the ports tell the flows apart.
    free_at: dict[bytes, float] = {}
    while os.getppid() == parent:
        timeout = max(0.0, waiting[0][0] - time.monotonic()) if waiting else 1.0
        for end in select.select(ends, [], [], timeout)[0]:
            other = ends[1] if end == ends[0] else ends[0]
            with suppress(BlockingIOError):
                for _ in range(500):
                    packet = os.read(end, 2048)
                    ports = packet[20:24]
                    free_at[ports] = max(free_at.get(ports, 0), time.monotonic()) + len(packet) / (125 * link.kbits)
                    if random.uniform(0, 100) >= link.loss_percent:
                        heapq.heappush(waiting, (free_at[ports] + link.delay_ms / 1000, next(numbers), other, packet))
        while waiting and waiting[0][0] <= time.monotonic():
            _, _, end, packet = heapq.heappop(waiting)
            with suppress(OSError):
                os.write(end, packet)


class Network:
    """A carrier and a data center. Create it before any thread, because it forks."""

    def __init__(self, link: Link) -> None:
        self.carrier = Namespace()
        self.center = Namespace()
        self.namespaces = [self.carrier, self.center]
        ends = open_tunnel(self.carrier), open_tunnel(self.center)
        self.carrier.ip("route add 10.1.0.0/24 dev wan", "route add blackhole 10.3.0.1")
        self.center.ip(
            "route add default dev wan",
            "link add name lan type bridge",
            "addr add 10.1.0.254/24 dev lan",
            "link set lan up",
        )
        self.carrier.run("nft", "-f", "-", stdin=CARRIER_RULES)
        self.forwarder = os.fork()
        if self.forwarder == 0:
            try:
                forward(ends, link)
            finally:
                os._exit(0)
        for end in ends:
            os.close(end)

    def add_hub(self, number: int) -> Host:
        port = f"hub{number}"
        host = self._attach(self.center, port, f"10.1.0.{number + 1}/24", "10.1.0.254")
        self.center.ip(f"link set {port} master lan")
        return host

    def add_device(self, number: int) -> Host:
        port = f"dev{number}"
        gateway, address = (f"10.2.{number // 64}.{number % 64 * 4 + last}" for last in (1, 2))
        host = self._attach(self.carrier, port, f"{address}/30", gateway)
        self.carrier.ip(f"addr add {gateway}/30 dev {port}")
        return host

    def _attach(self, router: Namespace, port: str, subnet: str, gateway: str) -> Host:
        namespace = Namespace()
        self.namespaces.append(namespace)
        router.ip(f"link add name {port} type veth peer name eth0 netns {namespace.path}", f"link set {port} up")
        namespace.ip(f"addr add {subnet} dev eth0", "link set eth0 mtu 1400 up", f"route add default via {gateway}")
        return Host(namespace, subnet.partition("/")[0])

    def set_offline(self, devices: Sequence[Host]) -> None:
        """Drops all packets of these devices, and of no others."""
        lines = [f"add element ip fleet offline {{ {device.address} }}" for device in devices]
        self.carrier.run("nft", "-f", "-", stdin="\n".join(["flush set ip fleet offline", *lines]))

    def block_udp(self, is_blocked: bool) -> None:
        """Drops the UDP packets of all devices, after they have been counted."""
        chain = "chain udp_out { type filter hook forward priority 1; ip protocol udp drop; }"
        rules = f"table ip firewall {{ {chain}; }}" if is_blocked else "delete table ip firewall"
        self.carrier.run("nft", "-f", "-", stdin=rules)

    def count(self) -> Counter[tuple[str, str]]:
        """Returns the IP bytes so far, by the name of the counter and the address of the device."""
        counted: Counter[tuple[str, str]] = Counter()
        for entry in json.loads(self.carrier.run("nft", "-j", "list", "table", "ip", "fleet"))["nftables"]:
            for element in entry.get("set", {}).get("elem", []):
                if isinstance(element, dict):
                    counted[entry["set"]["name"], element["elem"]["val"]] = element["elem"]["counter"]["bytes"]
        return counted

    def close(self) -> None:
        os.kill(self.forwarder, signal.SIGKILL)
        os.waitpid(self.forwarder, 0)
        for namespace in self.namespaces:
            os.close(namespace.fd)
