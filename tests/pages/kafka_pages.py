"""What the pages that involve Apache Kafka assume to exist."""
import shlex
import shutil
from pathlib import Path

from rig import packages, reference_kafka


def write_script(path: Path, command: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    path.chmod(0o755)


def add_broker(directory: Path) -> None:
    write_script(directory / "old-kafka", f"env TEST_CACHE={shlex.quote(str(packages.CACHE))} {reference_kafka.install()}")


def add_distribution(directory: Path) -> None:
    """Stands in for Kafka's archive. The worker's class path lacks the file connector, so only `plugin.path` can supply it."""
    jars = [packages.class_path("connect-runtime", packages.JAVA)]
    jars += [packages.class_path(name, "2.25.4", "org.apache.logging.log4j") for name in ("log4j-core", "log4j-slf4j-impl")]
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", ":".join(jars), "org.apache.kafka.connect.cli.ConnectDistributed"]
    write_script(directory / "kafka/bin/connect-distributed.sh", shlex.join(java))
    (directory / "kafka/libs").mkdir()
    with_connector = map(Path, packages.class_path("connect-file", packages.JAVA).split(":"))
    shutil.copy(next(jar for jar in with_connector if jar.name.startswith("connect-file-")), directory / "kafka/libs")
