"""Runs the containers of the chart's pods as a kubelet would: on a copy-on-write root, with volumes, in namespaces of their own.

The host's file system stands in for the base image. The Dockerfile's set-up script adds the rest.
"""
import contextlib
import functools
import itertools
import json
import os
import shlex
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from installs import run
from rig.cluster.launch import REPOSITORY, packages
from rig.cluster.network import Bridged

TOOLS = packages.CACHE / "deploy-tools-2"
INSTRUCTIONS = [line.partition(" ") for line in (REPOSITORY / "Dockerfile").read_text().splitlines()]
DOCKERFILE = {word: rest for word, _, rest in INSTRUCTIONS}
VARIABLES = [rest for word, _, rest in INSTRUCTIONS if word == "ENV"]
ENTRYPOINT = json.loads(DOCKERFILE["ENTRYPOINT"])
NUMBERS = itertools.count()


@functools.cache
def image(work: Path) -> Path:
    """Returns the directory with the files that the Dockerfile's last stage adds."""
    layers = work / "layers"
    layers.mkdir()
    # An overlay's upper directory must not be on the file system of its lower one.
    run("mount", "-t", "tmpfs", "tmpfs", layers)
    run("dpkg-deb", "--extract", next(work.glob("*.deb")), work / "extracted")
    upper, scratch, root = (layers / name for name in ("image", "image-scratch", "image-root"))
    script = f"""
        mkdir {upper} {scratch} {root}
        mount -t overlay overlay -o lowerdir=/,upperdir={upper},workdir={scratch} {root}
        # Hide data that a broker left on the host. This changes only the overlay.
        rm -rf {root}/tmp/kafka-logs {root}/tmp/kraft-combined-logs
        mount -t proc proc {root}/proc
        mount --rbind /dev {root}/dev
        mount --bind {REPOSITORY}/deploy/container {root}/mnt
        install {work}/extracted/usr/bin/milena {root}/usr/bin/milena
        chroot {root} /mnt/install"""
    run("unshare", "--mount", "sh", "-ec", script)
    return upper


@dataclass
class Container:
    host_name: str
    command: list[str]
    environment: dict[str, str] = field(default_factory=dict)
    # By the path in the container.
    mounts: dict[str, Path] = field(default_factory=dict)
    user: str = DOCKERFILE["USER"]
    is_read_only: bool = False


class Process:
    """A started container."""

    def __init__(self, engine: "Engine", container: Container) -> None:
        self.container, self.address = container, engine.address_of(container.host_name)
        layer = image(engine.work).parent / str(next(NUMBERS))
        self.log = engine.work / f"{container.host_name}-{layer.name}.log"
        mounts = {"/etc/hosts": engine.hosts, **container.mounts}
        if DOCKERFILE["VOLUME"] not in mounts:
            mounts[DOCKERFILE["VOLUME"]] = engine.volume(f"anonymous-{layer.name}", DOCKERFILE["VOLUME"])
        lines = [
            f"mkdir -p {layer}/upper {layer}/scratch {layer}/root",
            f"mount -t overlay overlay -o lowerdir={image(engine.work)}:/,upperdir={layer}/upper,workdir={layer}/scratch {layer}/root",
            f"cd {layer}/root",
            # Links such as /var/run must resolve inside the container.
            "rm var/run && ln -s ../run var/run",
            "mount -t proc proc proc && mount --rbind /dev dev && mount -t tmpfs tmpfs dev/shm",
            f"hostname {container.host_name.partition('.')[0]}",
        ]
        for target, source in sorted(mounts.items()):
            create = f"mkdir -p .{target}" if source.is_dir() else f"mkdir -p .{Path(target).parent} && touch .{target}"
            lines.append(f"{create} && mount --bind {source} .{target}")
        if container.is_read_only:
            lines.append("mount -o remount,bind,ro .")
        lines.append(f'exec chroot . {shlex.join(self.as_user())} "$@"')
        command = [*engine.network.prefix(self.address), "unshare", "--mount", "--uts", "sh", "-ec", "\n".join(lines), "sh"]
        with self.log.open("w") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen([*command, *container.command], start_new_session=True, **streams)

    def as_user(self) -> list[str]:
        user, _, group = self.container.user.replace("root", "0").partition(":")
        variables = ["PATH=/usr/sbin:/usr/bin", *VARIABLES, *map("=".join, self.container.environment.items())]
        identity = ["/usr/bin/setpriv", f"--reuid={user}", f"--regid={group or 0}", "--clear-groups"]
        return [*identity, "/usr/bin/env", "--ignore-environment", f"--chdir={DOCKERFILE['WORKDIR']}", *variables]

    def execute(self, *command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        enter = ["nsenter", f"--target={self.process.pid}", "--mount", "--net", "--uts", "--root"]
        return subprocess.run([*enter, *self.as_user(), *command], input=stdin, capture_output=True, text=True, timeout=120)

    def has_started(self) -> bool:
        """Whether `execute` would see the container's file system."""
        with contextlib.suppress(OSError):
            return not os.path.samefile(f"/proc/{self.process.pid}/root", "/")
        return False

    def stop(self) -> int:
        self.process.terminate()
        try:
            return self.process.wait(120)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)


class Engine(contextlib.ExitStack):
    """The network, names and volumes of some containers. If a check fails, it prints their logs."""

    def __init__(self, work: Path) -> None:
        super().__init__()
        self.work, self.directory = work, work / f"engine-{next(NUMBERS)}"
        self.directory.mkdir()
        self.addresses: dict[str, str] = {}
        self.started: list[Process] = []
        self.hosts = self.directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.network = self.enter_context(Bridged())
        run("mount", "--bind", self.hosts, "/etc/hosts")
        self.callback(run, "umount", "/etc/hosts")
        self.push(self.stop_all)

    def stop_all(self, failure: object = None, *_: object) -> None:
        for started in self.started:
            started.process.terminate()
        while self.started:
            started = self.started.pop()
            started.stop()
            if failure:
                print(f"--- {started.container.host_name}\n{started.log.read_text()[-2500:]}")

    def address_of(self, host_name: str, *aliases: str) -> str:
        if host_name not in self.addresses:
            self.addresses[host_name] = self.network.attach()[0]
            with self.hosts.open("a") as hosts:
                print(self.addresses[host_name], host_name, *aliases, file=hosts)
        return self.addresses[host_name]

    def volume(self, name: str, target: str) -> Path:
        """A new volume gets the owner and mode of its mount point in the image."""
        path, model = self.directory / name, image(self.work) / target.lstrip("/")
        if not path.exists():
            run("cp", "--archive", model, path) if model.exists() else path.mkdir()
        return path

    def start(self, container: Container) -> Process:
        self.started.append(Process(self, container))
        return self.started[-1]


@contextlib.contextmanager
def published(port: int, target: tuple[str, int]) -> Iterator[None]:
    """Forwards a port of the test's own namespace to a container."""

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def serve() -> None:
        with contextlib.suppress(OSError):
            while client := listener.accept()[0]:
                try:
                    server = socket.create_connection(target)
                except OSError:
                    client.close()
                    continue
                for ends in ((client, server), (server, client)):
                    threading.Thread(target=copy, args=ends, daemon=True).start()

    with socket.create_server(("", port)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield
        listener.shutdown(socket.SHUT_RDWR)
