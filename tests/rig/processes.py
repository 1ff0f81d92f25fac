"""Starts server processes, with their ports and configuration files."""
import os
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from .waiting import TimedOut, until

PORT_RESERVATIONS: list[socket.socket] = []


def free_port() -> int:
    """A free port of 127.0.0.1, reserved until this process exits. See `free_address` in tests/system/src/server.rs."""
    first = 10_000 + os.getpid() % 100 * 100
    for port in (*range(first, 20_000), *range(10_000, first)):
        reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            reservation.bind(f"\0milena-test-port-{port}")
            with socket.socket() as probe:
                probe.bind(("127.0.0.1", port))
        except OSError:
            reservation.close()
            continue
        PORT_RESERVATIONS.append(reservation)
        return port
    raise OSError("no free port between 10000 and 20000")


def write_properties(path: Path, options: Mapping[str, object]) -> Path:
    path.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
    return path


def start(
    command: Sequence[str | Path],
    log: Path,
    directory: Path | None = None,
    environment: Mapping[str, str] | None = None,
    *,
    stdin: int = subprocess.DEVNULL,
    stdout: int | None = None,
) -> subprocess.Popen[str]:
    """Starts a process that appends its errors to `log`, and by default its output too. The caller stops it."""
    if environment is None:
        # The developer's MILENA_LOG_DIRS would override a test's file.
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("MILENA_", "KAFKA_"))}
    with open(log, "ab") as errors:
        return subprocess.Popen(command, stdin=stdin, stdout=stdout or errors, stderr=errors, cwd=directory, env=environment, text=True)


def is_open(address: str) -> bool:
    host, port = address.split(":")
    try:
        socket.create_connection((host, int(port)), 1).close()
    except OSError:
        return False
    return True


def listens(process: subprocess.Popen[str], address: str, seconds: float = 60) -> bool:
    """Waits until a server listens. Returns false if it exits first, or does not listen in time."""
    try:
        until(address, lambda: process.poll() is not None or is_open(address), seconds, interval=0.005)
    except TimedOut:
        return False
    return process.poll() is None
