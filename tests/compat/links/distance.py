"""A distant site on this host. It needs a network namespace of its own.

A TUN device returns each packet for `FAR` as one from there, after a delay.
TCP therefore has real round trips and windows.
"""

import collections
import fcntl
import os
import select
import struct
import subprocess
import time
from dataclasses import dataclass

NEAR, FAR = "10.0.0.1", "10.0.0.2"
TUNSETIFF, IFF_TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


def open_device() -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"far", IFF_TUN_WITHOUT_HEADER))
    for command in [
        "link set lo up",
        f"address add {NEAR}/24 dev far",
        "link set far up mtu 65000 txqueuelen 10000",
    ]:
        subprocess.run(["ip", *command.split()], check=True)
    return device


@dataclass
class Route:
    """Both directions share the bandwidth."""

    round_trip: float
    bytes_per_second: float


def relay(device: int, route: Route) -> None:
    """Passes packets forever. The route may change meanwhile."""
    queue: collections.deque[tuple[float, bytes]] = collections.deque()
    sent = 0.0
    while True:
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])
        if select.select([device], [], [], max(queue[0][0] - time.monotonic(), 0) if queue else None)[0]:
            packet = os.read(device, 65536)
            if packet[0] >> 4 == 4:
                sent = max(sent, time.monotonic()) + len(packet) / route.bytes_per_second
                # Exchanging the addresses changes no checksum.
                queue.append(
                    (sent + route.round_trip / 2, packet[:12] + packet[16:20] + packet[12:16] + packet[20:])
                )
