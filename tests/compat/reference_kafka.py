#!/usr/bin/env python3
"""Runs a single-node Apache Kafka and its tools from the Maven jars.

    reference_kafka.py start FOLDER --port PORT     format and start a node whose files are in FOLDER/1
    reference_kafka.py restart FOLDER 1             start it again
    reference_kafka.py stop FOLDER | kill FOLDER 1  end it with SIGTERM or SIGKILL
    reference_kafka.py tool NAME [ARG]...           run a tool, such as kafka-topics
"""
import os
import signal
import sys
from pathlib import Path

from rig.reference_kafka import format_node, java, start, stop

TOOLS = {
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand",
    "kafka-consumer-perf-test": "ConsumerPerformance",
    "kafka-dump-log": "DumpLogSegments",
    "kafka-get-offsets": "GetOffsetShell",
    "kafka-producer-perf-test": "ProducerPerformance",
    "kafka-topics": "TopicCommand",
}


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
