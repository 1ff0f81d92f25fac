"""No process and no directory outlasts the owner of a broker."""
import json
import os
import pty
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

WAITING_TESTS = """
import pathlib, time, pytest
from confluent_kafka import Producer

@pytest.mark.parametrize("number", range({count}))
def test_waits(kafka, number):
    producer = Producer({{"bootstrap.servers": kafka.bootstrap_servers}})
    producer.produce("orders", "tea")
    assert producer.flush(120) == 0
    pathlib.Path(kafka.bootstrap_servers + ".ready").touch()
    time.sleep(300)
"""


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def brokers(directory: Path) -> set[str]:
    """The IDs of the nodes in the directory, and of their parents."""
    lines = subprocess.check_output(["ps", "-Aww", "-o", "pid,ppid,args"], text=True).splitlines()
    return {pid for line in lines if f"--dev-directory={directory}" in line for pid in line.split()[:2]}


@pytest.fixture(autouse=True)
def leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    yield
    until(lambda: not brokers(tmp_path) and not list(tmp_path.glob("milena-*")))


@pytest.mark.parametrize("count, kill", [(20, os.kill), (1, os.kill), (1, os.killpg)])
def test_killing_pytest(tmp_path: Path, count: int, kill: Callable[[int, int], None]) -> None:
    (tmp_path / "test_waiting.py").write_text(WAITING_TESTS.format(count=count))
    runner = subprocess.Popen(["pytest", f"--numprocesses={count if count > 1 else 0}"], cwd=tmp_path, start_new_session=True)
    try:
        until(lambda: len(list(tmp_path.glob("*.ready"))) == count or runner.poll() is not None)
        processes = brokers(tmp_path)
        assert (len(processes), len(list(tmp_path.glob("milena-*")))) == (2 * count, count)
    finally:
        kill(runner.pid, signal.SIGKILL)
        runner.wait()
    until(lambda: b"milena dev" not in subprocess.run(["ps", "-ww", "-o", "args", "-p", ",".join(processes)], capture_output=True).stdout)


def test_a_forked_child_does_not_keep_the_broker_alive(tmp_path: Path) -> None:
    program = "import os, sys, milena_kafka; kafka = milena_kafka.Broker(); os.kill(os.getpid(), 9) if os.fork() else sys.stdin.read()"
    with subprocess.Popen(["python", "-c", program], stdin=subprocess.PIPE) as owner:
        assert owner.wait(90) == -signal.SIGKILL
        until(lambda: not brokers(tmp_path))


@pytest.mark.parametrize("ending, code", [("", 0), ("process.kill(process.pid, 'SIGKILL')", -signal.SIGKILL)])
def test_node_js_ending_without_a_stop(ending: str, code: int) -> None:
    assert subprocess.run(["node", "-e", f"require('milena-kafka').start().then(() => {{ {ending} }})"], timeout=90).returncode == code


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGKILL])
def test_a_signal_while_a_node_is_paused(number: int) -> None:
    with subprocess.Popen(["milena", "dev", "--faults", "--nodes=2"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as dev:
        assert Path(json.loads(dev.stdout.readline())["directory"]).is_dir()
        dev.stdin.write(b"\xff" * 999 + b"\npause\r\n")
        assert [json.loads(dev.stdout.readline())["ok"] for _ in range(2)] == [False, True]
        dev.send_signal(number)
        assert dev.wait(90) == (-number if number == signal.SIGKILL else 0)


def test_npms_command_on_a_terminal_runs_until_a_signal() -> None:
    screen, terminal = pty.openpty()
    dev = subprocess.Popen(["node_modules/.bin/milena", "dev"], stdin=subprocess.DEVNULL, stdout=terminal)
    os.close(terminal)
    with open(screen) as lines:
        try:
            address = lines.readline().removeprefix("Kafka clients:").strip()
            subprocess.run(["node_modules/.bin/milena", "topics", "create", "t", "-b", address], check=True)
        finally:
            dev.terminate()
        assert dev.wait(90) == 0
