#!/usr/bin/env python3
"""Runs a single-node Apache Kafka and its tools from the Maven jars.

    reference_kafka.py start FOLDER --port PORT     format and start a node whose files are in FOLDER/1
    reference_kafka.py restart FOLDER 1             start it again
    reference_kafka.py stop FOLDER | kill FOLDER 1  end it with SIGTERM or SIGKILL
    reference_kafka.py tool NAME [ARG]...           run a tool, such as kafka-topics
"""
import os
import select
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from broker import free_port, listens
from packages import JAVA, class_path

TOOLS = {
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand",
    "kafka-consumer-perf-test": "ConsumerPerformance",
    "kafka-dump-log": "DumpLogSegments",
    "kafka-get-offsets": "GetOffsetShell",
    "kafka-producer-perf-test": "ProducerPerformance",
    "kafka-topics": "TopicCommand",
}
TIMEOUT_SECONDS = 120


def install() -> str:
    """Downloads the jars if they are missing, and returns the command line that runs this script."""
    java()
    return shlex.join([sys.executable, __file__])


def java(*arguments: str | Path) -> list[str]:
    jars = ":".join(class_path(package, JAVA) for package in ("kafka-tools", "kafka_2.13"))
    return ["java", "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", jars, *map(str, arguments)]


def format_node(node: Path, port: int) -> None:
    address, controller = f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}"
    options = {
        "process.roles": "broker,controller",
        "node.id": "1",
        "listeners": f"PLAINTEXT://{address},CONTROLLER://{controller}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@{controller}",
        "log.dirs": str(node / "data"),
        "offsets.topic.replication.factor": "1",
        "transaction.state.log.replication.factor": "1",
        "transaction.state.log.min.isr": "1",
        "share.coordinator.state.topic.replication.factor": "1",
        "share.coordinator.state.topic.min.isr": "1",
        "group.initial.rebalance.delay.ms": "0",
    }
    node.mkdir(parents=True)
    (node / "address").write_text(address)
    properties = node / "server.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
    subprocess.run(java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", properties), check=True)


def start(node: Path) -> None:
    with open(node / "server.log", "a") as log:
        process = subprocess.Popen(java("kafka.Kafka", node / "server.properties"), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    (node / "pid").write_text(str(process.pid))
    if not listens(process, (node / "address").read_text(), TIMEOUT_SECONDS):
        process.kill()
        sys.exit(f"Kafka did not start:\n{(node / 'server.log').read_text()}")


def stop(node: Path, how: signal.Signals) -> None:
    process = os.pidfd_open(int((node / "pid").read_text()))
    signal.pidfd_send_signal(process, how)
    exited, _, _ = select.select([process], [], [], TIMEOUT_SECONDS)
    if not exited:
        signal.pidfd_send_signal(process, signal.SIGKILL)
        sys.exit(f"Kafka did not stop within {TIMEOUT_SECONDS} s")


def main() -> None:
    match sys.argv[1:]:
        case ["start", folder, "--port", port]:
            format_node(Path(folder, "1"), int(port))
            start(Path(folder, "1"))
        case ["restart", folder, "1"]:
            start(Path(folder, "1"))
        case ["stop", folder]:
            stop(Path(folder, "1"), signal.SIGTERM)
        case ["kill", folder, "1"]:
            stop(Path(folder, "1"), signal.SIGKILL)
        case ["tool", name, *arguments] if name in TOOLS:
            os.execvp("java", java(f"org.apache.kafka.tools.{TOOLS[name]}", *arguments))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
