#!/usr/bin/env python3
"""Checks the `milena cluster` commands against a real Kafka whose ACLs hide a topic. None may take the visible topics for all."""
import argparse
import signal
import subprocess
import tempfile
from pathlib import Path

from rig import reference_kafka, until
from rig.broker import free_port

AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nallow.everyone.if.no.acl.found=true\n"
COMMANDS = ["status", "can-stop 1 --allow-downtime", "rebalance --dry-run", "rolling-restart --nodes 1 --allow-downtime --dry-run -- true"]


def check(binary: str, address: str) -> None:
    def run(words: str) -> tuple[int, str]:
        command = [binary, "-b", address, *words.split()]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120, check=False)
        return done.returncode, done.stdout

    def wait_for_topics(*names: str) -> None:
        until(f"the topics {names}", lambda: run("topics --list")[1].split() == list(names), interval=0.2)

    for topic in ("orders", "payroll"):
        assert run(f"topics create {topic}")[0] == 0
    wait_for_topics("orders", "payroll")
    for words in COMMANDS:
        code, output = run(f"cluster {words}")
        assert code == 0, f"`{words}` exits with {code} although it sees every topic: {output}"
    assert run("acls --add --deny-principal User:ANONYMOUS --operation All --topic payroll")[0] == 0
    wait_for_topics("orders")
    for words in COMMANDS:
        code, output = run(f"cluster {words}")
        assert code == 1 and "payroll; this needs Describe on every topic" in output, f"`{words}` exits with {code}: {output}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--milena", required=True, metavar="FILE")
    binary = parser.parse_args().milena
    with tempfile.TemporaryDirectory(prefix="milena-hidden-") as directory:
        node = Path(directory, "kafka")
        reference_kafka.format_node(node, free_port())
        with (node / "server.properties").open("a") as properties:
            properties.write(AUTHORIZER)
        reference_kafka.start(node)
        try:
            check(binary, (node / "address").read_text())
        finally:
            reference_kafka.stop(node, signal.SIGKILL)
    print(f"{len(COMMANDS)} commands name the hidden topic")


if __name__ == "__main__":
    main()
