"""Debezium in Apache Kafka's Connect runtime, as the reference for change capture, and a reader of what either worker wrote."""
import json
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from rig import packages
from rig.servers import JAVA_CLASSES, Rest, Site

VERSION = "3.7.1.Final"
JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"


@dataclass
class Consumed:
    """A record. The key and the value are their exact text, or `null`."""

    partition: int
    headers: str
    key: str
    value: str

    def payload(self) -> dict[str, Any] | None:
        value = json.loads(self.value)
        return value["payload"] if isinstance(value, dict) and "schema" in value else value


def runtime_jars() -> list[str]:
    logging = [packages.class_path(name, "2.25.4", "org.apache.logging.log4j") for name in ("log4j-core", "log4j-slf4j-impl")]
    return [packages.class_path("connect-runtime", packages.JAVA), *logging]


def class_path(connector: str) -> str:
    """The jars of the runtime and of one of Debezium's connectors: `postgres`, `mysql` or `mariadb`."""
    return ":".join([*runtime_jars(), packages.class_path(f"debezium-connector-{connector}", VERSION, "io.debezium")])


def worker(
    site: Site, implementation: str, bootstrap: str, more: Mapping[str, object], quick_start: bool = True
) -> tuple[subprocess.Popen[bytes], Rest]:
    """Starts `milena`, or the Debezium connector that `implementation` names. All have the same options, so one can replace another."""
    options = {"key.converter": JSON_CONVERTER, "value.converter": JSON_CONVERTER, "scheduled.rebalance.max.delay.ms": 0, **more}
    if implementation == "milena":
        return site.worker("milena", bootstrap, "workers", options)
    flags = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m"] if quick_start else ["-XX:+UseG1GC", "-Xms256m", "-Xmx2g"]
    command = ["java", *flags, "-Dlog4j2.level=WARN", "-cp", class_path(implementation), JAVA_CLASSES["connect-distributed"]]
    return site.worker("java", bootstrap, "workers", options, command)


def consume(site: Site, bootstrap: str, topic: str) -> list[Consumed]:
    """The committed records of all partitions of `topic`, in order within each partition."""
    shown = "".join(f" --formatter-property print.{part}=true" for part in ("partition", "headers", "key"))
    line = f"consume --topic {topic} --offset earliest --isolation-level read_committed --timeout-ms 1500{shown}"
    ends = [row.rsplit(":", 2)[1:] for row in site.tool(bootstrap, f"offsets --topic {topic}", check=False)]
    lines = [text for partition, end in ends if end != "0" for text in site.tool(bootstrap, f"{line} --partition {partition}", check=False)]
    return [Consumed(int(partition.split(":")[1]), *rest) for partition, *rest in (text.split("\t", 3) for text in lines)]
