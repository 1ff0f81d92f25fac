"""Carries the packets between nodes in user space, because the kernel's delay and loss emulation is often not installed.

Run as a program, this file is the switch. Its arguments are HOST=DESCRIPTOR for each node's TUN device, and each line of its standard
input sets one direction of a link: SOURCE DESTINATION DELAY_SECONDS LOSS.
"""

import fcntl
import heapq
import itertools
import os
import random
import selectors
import socket
import struct
import subprocess
import sys
import time

from rig.cluster.network import Bridged, ip
from rig.cluster.support import TESTS

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


class Switched(Bridged):
    """Clients reach the nodes over the bridge, and the nodes reach each other through the switch. Call `connect` after `attach`."""

    @staticmethod
    def is_available() -> bool:
        return Bridged.is_available() and os.access("/dev/net/tun", os.R_OK | os.W_OK)

    def connect(self) -> None:
        devices = {host: self.open_device(number, host) for number, host in enumerate(self.holders, 1)}
        arguments = [f"{host}={device}" for host, device in devices.items()]
        command = [sys.executable, "-B", "-m", __name__, *arguments]
        self.switch = subprocess.Popen(command, cwd=TESTS, stdin=subprocess.PIPE, pass_fds=list(devices.values()))
        for device in devices.values():
            os.close(device)
        self.refused: set[tuple[str, str]] = set()

    def open_device(self, number: int, host: str) -> int:
        device, name = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK), f"switch{number}"
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        ip([], f"link set {name} netns {self.holders[host].pid}")
        ip(self.prefix(host), f"link set {name} name switch", "link set switch mtu 60000 txqueuelen 4000 up")
        for other in self.holders.keys() - {host}:
            self.route(host, other)
        return device

    def route(self, source: str, destination: str) -> None:
        ip(self.prefix(source), f"route replace {destination}/32 dev switch src {source}")

    def __exit__(self, *raised: object) -> None:
        if switch := getattr(self, "switch", None):
            switch.communicate()
        super().__exit__(*raised)

    def shape(self, source: str, destination: str, delay: float = 0, loss: float = 0) -> None:
        self.switch.stdin.write(f"{source} {destination} {delay} {loss}\n".encode())
        self.switch.stdin.flush()

    def drop(self, source: str, destination: str) -> None:
        self.shape(source, destination, loss=1)

    def refuse(self, source: str, destination: str) -> None:
        """New connections fail at once."""
        ip(self.prefix(source), f"route replace unreachable {destination}/32")
        self.refused.add((source, destination))

    def heal(self, delay: float = 0) -> None:
        while self.refused:
            self.route(*self.refused.pop())
        for source, destination in itertools.permutations(self.holders, 2):
            self.shape(source, destination, delay)


def forward(devices: dict[bytes, int]) -> None:
    """Returns when the standard input closes."""
    links: dict[bytes, tuple[float, float]] = {}
    waiting: list[tuple[float, int, bytes]] = []
    arrivals, selector = itertools.count(), selectors.DefaultSelector()
    for descriptor in (0, *devices.values()):
        selector.register(descriptor, selectors.EVENT_READ)
    while True:
        for ready, _ in selector.select(max(waiting[0][0] - time.monotonic(), 0) if waiting else None):
            data = os.read(ready.fd, 1 << 16)
            if ready.fd == 0:
                if not data:
                    return
                for source, destination, delay, loss in map(str.split, data.decode().splitlines()):
                    links[socket.inet_aton(source) + socket.inet_aton(destination)] = (float(delay), float(loss))
            elif data[0] >> 4 == 4 and data[16:20] in devices:
                seconds, share = links.get(data[12:20], (0, 0))
                if random.random() >= share:
                    heapq.heappush(waiting, (time.monotonic() + seconds, next(arrivals), data))
        while waiting and waiting[0][0] <= time.monotonic():
            _, _, packet = heapq.heappop(waiting)
            os.write(devices[packet[16:20]], packet)


if __name__ == "__main__":
    pairs = (argument.split("=") for argument in sys.argv[1:])
    forward({socket.inet_aton(host): int(descriptor) for host, descriptor in pairs})
