"""The entrypoint's choices and refusals, and the image's health check."""
import os
from pathlib import Path

from containers import ENTRYPOINT, HEALTHCHECK, Container, Engine, Process
from support import check, wait_for


def finish(engine: Engine, *words: str, **fields: object) -> tuple[int, str]:
    started = engine.start(Container("node", [*ENTRYPOINT, *words], **fields))
    return started.process.wait(60), started.log.read_text()


def refused(engine: Engine, cause: str, *words: str, **fields: object) -> None:
    status, output = finish(engine, "server", *words, **fields)
    check(status != 0 and cause in output, f"expected a refusal with {cause!r}, but got {status}: {output}")


def serving(engine: Engine, **fields: object) -> Process:
    started = engine.start(Container("node", [*ENTRYPOINT, "server"], **fields))
    wait_for("the node", lambda: "listening" in started.log.read_text() and started.execute(*HEALTHCHECK).returncode == 0)
    check("runs no node" not in started.execute(*HEALTHCHECK).stdout, "the health check does not find the node")
    return started


def commands(engine: Engine) -> None:
    for words, expected in [
        (["sh", "-c", "echo hi"], "hi"),
        (["/bin/bash", "-c", "echo hi"], "hi"),
        (["milena", "--version"], "milena 0."),
        (["--version"], "milena 0."),
        (["kafka-topics.sh", "--version"], "4.3.1"),
        (["/opt/bitnami/kafka/bin/kafka-topics.sh", "--version"], "4.3.1"),
        (["storage", "version-mapping"], "metadata.version="),
        (["groups", "--help"], "--bootstrap-server"),
    ]:
        output = finish(engine, *words)[1]
        check(expected in output, f"{words} printed {output!r}")
    status, output = finish(engine, "cub", "kafka-ready", "-b", "localhost:9092", "1", "0")
    check(status == 1 and "0 of 1 brokers" in output, output)


def health(engine: Engine) -> None:
    waiting = engine.start(Container("node", ["sleep", "600"], {"KAFKA_LISTENERS": "PLAINTEXT://:9092"}))
    wait_for("the container", waiting.has_started)
    check(waiting.execute(*HEALTHCHECK).returncode == 1, "a node that was never started is healthy")
    waiting.stop()
    quorum = {"KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093", "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER"}
    quorum["KAFKA_CONTROLLER_QUORUM_VOTERS"] = "1@node:9093,2@localhost:1,3@localhost:2"
    alone = engine.start(Container("node", [*ENTRYPOINT, "server"], quorum))
    wait_for("the node's 503", lambda: alone.has_started() and "503" in alone.execute(*HEALTHCHECK).stderr)
    check(alone.execute(*HEALTHCHECK).returncode == 1, "a node without a quorum is healthy")
    alone.stop()


def precedence(engine: Engine) -> None:
    option = "listener.name.my_listener.max.connections"
    mounted = engine.directory / "mounted"
    mounted.write_text(f"listeners=MY_LISTENER://:9092\nlistener.security.protocol.map=MY_LISTENER:PLAINTEXT\n"
                       f"inter.broker.listener.name=MY_LISTENER\n{option}=5\n")
    for spelling in ("MY_LISTENER", "MY__LISTENER"):
        variables = {f"KAFKA_LISTENER_NAME_{spelling}_MAX_CONNECTIONS": "many"}
        refused(engine, "many", "--check", environment=variables, mounts={"/mnt/shared/config/server.properties": mounted})


def volumes(engine: Engine) -> None:
    confluent, bitnami = ({path: engine.volume(name, path)} for name, path in (("a", "/var/lib/kafka/data"), ("b", "/bitnami/kafka")))
    own = {"/var/lib/milena": engine.volume("own", "/var/lib/milena")}
    # Data that an earlier release wrote to the image's own directory stays in use.
    serving(engine, mounts=own).stop()
    serving(engine, mounts=own | confluent).stop()
    check(not any(confluent["/var/lib/kafka/data"].iterdir()), "the node left its data for an empty volume")
    (engine.directory / "leftover").write_text("node.id=1\nprocess.roles=broker,controller\nlog.dirs=/tmp/kafka-logs\n")
    refused(engine, "holds a node's data", mounts=own | {"/opt/kafka/config/server.properties": engine.directory / "leftover"})

    serving(engine, mounts=bitnami).stop()
    serving(engine, mounts=bitnami | confluent).stop()
    check(not any(confluent["/var/lib/kafka/data"].iterdir()), "the node left its data for an empty volume")
    check(serving(engine, mounts=confluent, user="1000:1000").stop() == 0, "the node does not stop cleanly")
    refused(engine, "set KAFKA_LOG_DIRS", mounts=bitnami | confluent)
    refused(engine, 'user: "1000:1000"', mounts=confluent)
    check(os.stat(confluent["/var/lib/kafka/data"] / "meta.properties").st_uid == 1000, "the refused start changed the volume")


def own_file(engine: Engine) -> None:
    """Whichever way the node is started, its data is on the volume or it refuses."""
    file = engine.directory / "own.properties"
    file.write_text("listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://localhost:9092\n")
    own, confluent = engine.volume("kept", "/var/lib/milena"), engine.volume("foreign", "/var/lib/kafka/data")
    serving(engine, mounts={"/var/lib/milena": own, "/etc/milena/server.properties": file}).stop()
    check((own / "meta.properties").exists(), "a file without log.dirs moved the data off the volume")
    refused(engine, "outside the volume", mounts={"/var/lib/kafka/data": confluent}, environment={"KAFKA_LOG_DIRS": "/tmp/elsewhere"})
    started = engine.start(Container("node", [*ENTRYPOINT, "milena", "server"], mounts={"/var/lib/kafka/data": confluent}))
    wait_for("the node", lambda: "server_ready" in started.log.read_text())
    check((confluent / "meta.properties").exists(), "`milena server` left the volume unused")
    started.stop()
    serving(engine, user="1000:1000").stop()
    serving(engine, environment={"KAFKA_LOG_DIRS": "/opt/kafka/logs"}).stop()


def other_ways_to_name_directories(engine: Engine) -> None:
    """Overrides, Kafka's start script, a copy of the image's file and further directories get the same checks."""

    def log_of(words: list[str], mounts: dict[str, Path], awaited: str, **environment: str) -> str:
        started = engine.start(Container("node", [*ENTRYPOINT, *words], mounts=mounts, environment=environment))
        wait_for(awaited, lambda: awaited in started.log.read_text())
        started.stop()
        return started.log.read_text()

    for number, target in enumerate(("/var/lib/kafka/data", "/tmp/kraft-combined-logs")):
        unused = {target: engine.volume(f"unused-{number}", target)}
        log_of(["server", "--override", "num.partitions=3"], unused, "outside the volume", KAFKA_LOG_DIRS="/tmp/elsewhere")
        log_of(["server", "--override=log.dirs=/tmp/elsewhere"], unused, "outside the volume")
    own = "/var/lib/milena"
    for number, variables in enumerate(({"KAFKA_LOG_DIRS": f"{own},/tmp/elsewhere"}, {"KAFKA_METADATA_LOG_DIR": "/tmp/elsewhere"})):
        log_of(["server"], {own: engine.volume(f"partly-{number}", own)}, "/tmp/elsewhere is not on a volume", **variables)
    file = engine.directory / "short.properties"
    file.write_text("#milena:defaults\nlisteners=PLAINTEXT://localhost:9092\n")
    for number, words in enumerate((["server"], ["kafka-server-start.sh", "/etc/milena/server.properties"])):
        volume = engine.volume(f"short-{number}", own)
        log_of(words, {own: volume, "/etc/milena/server.properties": file}, "server_ready")
        check((volume / "meta.properties").exists(), f"{words} left the volume unused")


def testcontainers(engine: Engine) -> None:
    """The start scripts of the modules for Java and Node, and for Go and Python, with the lines that they wait for."""
    steps = ". /etc/confluent/docker/bash-config\n/etc/confluent/docker/configure\n/etc/confluent/docker/launch"
    for script in ("/etc/kafka/docker/run", "/etc/confluent/docker/run", steps):
        started = engine.start(Container("node", [*ENTRYPOINT, "sh", "-c", script]))
        for line in ("Transitioning from RECOVERY to RUNNING", "Kafka Server started"):
            wait_for(line, lambda line=line, log=started.log: line in log.read_text())
        started.stop()


def entrypoint(work: Path) -> None:
    with Engine(work) as engine:
        commands(engine)
        health(engine)
        precedence(engine)
        volumes(engine)
        own_file(engine)
        other_ways_to_name_directories(engine)
        testcontainers(engine)
        refused(engine, "MILENA_", "--override", "node.id=2", environment={"CLUSTER_ID": "x"})
        three = {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}
        refused(engine, "KAFKA_CONTROLLER_QUORUM_VOTERS", environment=three)
