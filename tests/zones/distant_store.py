"""SeaweedFS outside the zones, behind a relay that delays each request."""
import argparse
import contextlib
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

from rig.cluster.bucket import Bucket
from rig.cluster.network import Loopback
from rig.cluster.nodes import Milena
from rig.cluster.support import Context
from site_of_zones import STORE_ADDRESS, Zones


class DistantStore:
    """`options` give a broker this store, and leave its other defaults alone."""

    def __init__(self, zones: Zones, milena: Path, directory: Path, delay: float) -> None:
        context = zones.stack.enter_context(Context(Milena(milena), directory, argparse.Namespace(seed=0)))
        self.bucket = Bucket(context, Loopback())
        self.delay = delay
        listener = context.enter_context(socket.create_server((STORE_ADDRESS, 0)))
        context.callback(listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=self.accept, args=[listener], daemon=True).start()
        self.options = {name: value for name, value in self.bucket.options.items() if name.startswith(("rsm.", "remote.log.storage."))}
        self.options["rsm.config.storage.s3.endpoint.url"] = f"http://{STORE_ADDRESS}:{listener.getsockname()[1]}"

    def accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=[listener.accept()[0]], daemon=True).start()

    def relay(self, broker: socket.socket) -> None:
        has_request = threading.Event()

        def delay_response() -> None:
            if has_request.is_set():
                time.sleep(self.delay)
                has_request.clear()

        with broker, socket.create_connection(("127.0.0.1", urlsplit(self.bucket.url).port)) as store:
            requests = threading.Thread(target=pump, args=[broker, store, has_request.set], daemon=True)
            requests.start()
            pump(store, broker, delay_response)
            requests.join()


def pump(source: socket.socket, target: socket.socket, on_bytes: Callable[[], None]) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 18):
            on_bytes()
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
