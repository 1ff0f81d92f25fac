#!/usr/bin/env python3
"""Checks that `milena cluster rolling-restart` waits for the actual restart of an Apache Kafka node, which reports no incarnation."""
import argparse
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from rig import reference_kafka
from rig.broker import free_port

PROGRAM = Path(__file__).with_name("reference_kafka.py")
SECONDS_UNTIL_THE_STOP = 15


def check(binary: str, node: Path) -> None:
    def start(*words: str | Path) -> subprocess.Popen[str]:
        options = ["--allow-downtime", "--state", node / "state.json", "-b", (node / "address").read_text()]
        command = [binary, "cluster", "rolling-restart", *options, *words]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def expect(tool: subprocess.Popen[str], code: int, words: str) -> None:
        output = tool.communicate(timeout=180)[0]
        assert tool.returncode == code and words in output, f"the tool exits with {tool.returncode}: {output}"

    expect(start("--timeout", "3", "--", "true"), 1, "has not been seen to stop")

    # The command only queues the restart.
    tool = start("--", "true")
    time.sleep(SECONDS_UNTIL_THE_STOP)
    assert tool.poll() is None, f"the tool has taken the old process for the new one: {tool.communicate()[0]}"
    reference_kafka.stop(node, signal.SIGTERM)
    reference_kafka.start(node)
    expect(tool, 0, "Restarted 1 node.")

    # The command returns once the node is back.
    script = '"$0" "$1" stop "$2" && "$0" "$1" restart "$2" 1 >/dev/null 2>&1 && sleep 5'
    expect(start("--", "sh", "-c", script, sys.executable, PROGRAM, node.parent), 0, "Restarted 1 node.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--milena", required=True, metavar="FILE")
    binary = parser.parse_args().milena
    with tempfile.TemporaryDirectory(prefix="milena-restart-") as directory:
        node = Path(directory, "1")
        reference_kafka.format_node(node, free_port())
        reference_kafka.start(node)
        try:
            check(binary, node)
        finally:
            reference_kafka.stop(node, signal.SIGKILL)
    print("the tool waits for a late restart, and notices one during its command")


if __name__ == "__main__":
    main()
