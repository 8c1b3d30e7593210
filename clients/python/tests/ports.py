"""Ports for programs that need theirs before the start, or start again on it. All suites in Python use this."""

import random
import socket

# As `reserve_port` in peat-mesh-testing, whose tests run at the same time.
PORTS = range(12_000, 22_000)
_locks: list[socket.socket] = []


def reserve_port() -> int:
    """Returns a port that is free for TCP and UDP, and that no other test gets while this process runs."""
    for port in random.sample(PORTS, len(PORTS)):
        try:
            lock = socket.create_server(("127.0.0.1", port + len(PORTS)))
        except OSError:
            continue
        _locks.append(lock)
        if all(_is_free(port, kind) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            return port
    raise RuntimeError(f"all ports from {PORTS.start} to {PORTS.stop} are in use")


def _is_free(port: int, kind: socket.SocketKind) -> bool:
    with socket.socket(type=kind) as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True
