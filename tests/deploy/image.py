"""The image under Podman: the manual's commands, and the node's choices and refusals."""
import re
import shlex
import urllib.request
from pathlib import Path

from installs import get, run
from podman import Container, Engine
from rig import stranger
from rig.cluster.launch import REPOSITORY
from rig.cluster.support import check, wait_for

OWN, CONFLUENT, BITNAMI = "/var/lib/milena", "/var/lib/kafka/data", "/bitnami/kafka"


def manual_commands() -> list[list[str]]:
    """The `docker run` and `docker network` commands of the manual's page, without the first word."""
    page = (REPOSITORY / "docs/manual/containers.md").read_text().replace("\\\n", "")
    return [shlex.split(line, comments=True)[1:] for line in re.findall(r"^docker (?:run|network) .*", page, re.MULTILINE)]


def start_as_printed(words: list[str]) -> Container:
    return Container(run("podman", "run", "--detach", *words[1:]).strip()).serving()


def round_trip(engine: Engine, bootstrap: str) -> None:
    run(engine.milena, "produce", "orders", "-b", bootstrap, stdin="one\n")
    read = run(engine.milena, "consume", "orders", "-b", bootstrap, "--from-beginning", "--max-messages", "1")
    check(read == "one\n", f"consumed {read!r}")


def register_schema() -> bool:
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request("http://localhost:8081/subjects/orders-value/versions", rb'{"schema": "\"string\""}', headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return b'"id"' in response.read()
    except OSError:
        return False


def platform(work: Path) -> None:
    whole, other_port, network, shared, second, both = manual_commands()
    with Engine(work) as engine:
        node = start_as_printed(whole)
        lines = "Kafka clients:   localhost:9092\nConsole:         http://127.0.0.1:8080\nSchema registry: http://127.0.0.1:8081\n"
        check(lines in node.until("Schema registry:"), "the log lacks the three addresses")
        round_trip(engine, "localhost:9092")
        check(register_schema(), "the registry does not accept a schema")
        check("orders" in (get("http://127.0.0.1:8080/api/topics") or ""), "the console does not list the topic")
        check(node.stop() == 0, "the node does not stop cleanly")
        again = start_as_printed(whole)
        wait_for("the schema in a new container", lambda: "orders-value" in (get("http://127.0.0.1:8081/subjects") or ""))
        again.stop()

        start_as_printed(other_port)
        round_trip(engine, "localhost:19092")
        run("podman", *network)
        start_as_printed(shared)
        check("orders" in run("podman", *second), "a second container does not create the topic")
        start_as_printed(both)
        round_trip(engine, "localhost:9092")
        read = run("podman", *second[:5], "consume", "orders", "-b", "both:29092", "--from-beginning", "--to-end")
        check(read == "one\n", "a second container does not read the host's record")


def finish(engine: Engine, *words: str, flags: str = "", **environment: str) -> str:
    container = engine.start(*words, flags=flags, **environment)
    container.wait()
    return container.log()


def refused(engine: Engine, cause: str, *words: str, flags: str = "", **environment: str) -> None:
    container = engine.start("server", *words, flags=flags, **environment)
    container.until(cause)
    check(container.wait() != 0, f"expected a refusal with {cause!r}")


def commands(engine: Engine) -> None:
    for words, expected in [
        (["sh", "-c", "echo hi"], "hi"),
        (["/bin/bash", "-c", "echo hi"], "hi"),
        (["milena", "--version"], "milena 0."),
        (["--version"], "milena 0."),
        (["--override", "num.partitions=3", "--check"], "the configuration is valid"),
        (["kafka-topics.sh", "--version"], "4.3.1"),
        (["/opt/bitnami/kafka/bin/kafka-topics.sh", "--version"], "4.3.1"),
        (["storage", "version-mapping"], "metadata.version="),
        (["groups", "--help"], "--bootstrap-server"),
        (["redpanda", "start", "--smp", "1"], "Coming from Redpanda"),
        (["rpk", "cluster", "health"], "Coming from Redpanda"),
        (["cub", "kafka-ready", "-b", "localhost:9092", "1", "0"], "0 of 1 brokers"),
    ]:
        output = finish(engine, *words)
        check(expected in output, f"{words} printed {output!r}")


def health(engine: Engine) -> None:
    check(engine.start("sleep", "600").is_healthy(), "a container without a node is unhealthy")
    check(not engine.start("sleep", "600", KAFKA_LISTENERS="PLAINTEXT://:9092").is_healthy(), "a node that was never started is healthy")
    quorum = {"KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093", "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER"}
    alone = engine.start(KAFKA_CONTROLLER_QUORUM_VOTERS="1@localhost:9093,2@localhost:1,3@localhost:2", **quorum)
    wait_for("the node's answer", lambda: "is starting" in alone.execute("milena-healthcheck").stderr)
    check(not alone.is_healthy(), "a node without a quorum is healthy")
    alone.stop()
    locked = engine.start(flags="--read-only --cap-drop=all --user=4242", MILENA_METRICS_LISTENER="").serving()
    run("podman", "restart", locked.name)
    wait_for("the restarted node", locked.is_healthy)
    locked.stop()


def precedence(engine: Engine) -> None:
    mounted = engine.file(
        "listeners=MY_LISTENER://:9092\nlistener.security.protocol.map=MY_LISTENER:PLAINTEXT\n"
        "inter.broker.listener.name=MY_LISTENER\nlistener.name.my_listener.max.connections=5\nleftover.option=1\n"
    )
    apache = f"-v {mounted}:/mnt/shared/config/server.properties"
    for spelling in ("MY_LISTENER", "MY__LISTENER"):
        refused(engine, "many", "--check", flags=apache, **{f"KAFKA_LISTENER_NAME_{spelling}_MAX_CONNECTIONS": "many"})
    output = finish(engine, "server", "--check", flags=apache, KAFKA_LISTENERS="MY_LISTENER://:9093")
    check("leftover.option" in output and "KAFKA_LISTENERS" not in output, output)
    own = engine.file("own.option=1\n")
    output = finish(engine, "server", "--check", flags=f"{apache} -v {own}:/etc/milena/server.properties")
    check("own.option" in output and "leftover.option" not in output, output)


def volumes(engine: Engine) -> None:
    own, confluent, bitnami = f"-v own:{OWN}", f"-v confluent:{CONFLUENT}", f"-v bitnami:{BITNAMI}"
    for used in (own, bitnami):
        engine.start(flags=used).serving().stop()
        engine.start(flags=f"{used} {confluent}").serving().stop()
        check(not any(engine.volume("confluent").iterdir()), "the node left its data for an empty volume")
    leftover = engine.file("node.id=1\nprocess.roles=broker,controller\nlog.dirs=/tmp/kafka-logs\n")
    refused(engine, "holds a node's data", flags=f"{own} -v {leftover}:/opt/kafka/config/server.properties")
    foreign = f"-v foreign:{CONFLUENT}"
    check(engine.start(flags=f"{foreign} --user=1000:1000").serving().stop() == 0, "the node does not stop cleanly")
    refused(engine, "set KAFKA_LOG_DIRS", flags=f"{bitnami} {foreign}")
    refused(engine, 'user: "1000:1000"', flags=foreign)
    check((engine.volume("foreign") / "meta.properties").stat().st_uid == 1000, "the refused start changed the volume")
    (engine.directory / "of-root").mkdir()
    refused(engine, 'user: "0:0"', flags=f"-v {engine.directory / 'of-root'}:{OWN}")


def ways_to_start(engine: Engine) -> None:
    """Whichever way the node is started, its data is on the volume, or it warns or refuses."""
    file = engine.file("listeners=PLAINTEXT://localhost:9092\n")
    format_first = "kafka-storage format -t abc -c /etc/kafka/kafka.properties && exec kafka-server-start /etc/kafka/kafka.properties"
    starts = [["server"], ["milena", "server"], ["kafka-server-start.sh", "/etc/milena/server.properties"], ["sh", "-c", format_first]]
    for number, (words, target) in enumerate((words, target) for words in starts for target in (OWN, CONFLUENT)):
        engine.start(*words, flags=f"-v data-{number}:{target} -v {file}:/etc/milena/server.properties").serving().stop()
        check((engine.volume(f"data-{number}") / "meta.properties").exists(), f"{words} left the volume at {target} unused")
    refused(engine, "outside the volume", flags=f"-v unused:{CONFLUENT}", KAFKA_LOG_DIRS="/tmp/elsewhere")
    refused(engine, "outside the volume", "--override=log.dirs=/tmp/elsewhere", flags="-v unused:/tmp/kraft-combined-logs")
    for variables in ({"KAFKA_LOG_DIRS": f"{OWN},/tmp/elsewhere"}, {"KAFKA_METADATA_LOG_DIR": "/tmp/elsewhere"}):
        check("/tmp/elsewhere is not on a volume" in finish(engine, "server", "--check", **variables), f"{variables} gives no warning")
    node = engine.start("server", "--override", "node.id=2", CLUSTER_ID="chosen").serving()
    check("cluster.id=chosen" in node.execute("cat", f"{OWN}/meta.properties").stdout, "CLUSTER_ID is not used")
    check("WARN" not in node.log(), "an ordinary start warns")
    zookeeper = {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092"}
    log = engine.start(flags="-v wurstmeister:/kafka", **zookeeper).serving().log()
    check("KAFKA_LISTENERS=PLAINTEXT://:29092" in log, "a port that nothing listens on is advertised in silence")
    check((engine.volume("wurstmeister") / "milena/meta.properties").exists(), "the volume at /kafka is unused")
    refused(engine, "KAFKA_CONTROLLER_QUORUM_VOTERS", KAFKA_ZOOKEEPER_CONNECT="localhost:2181", KAFKA_DEFAULT_REPLICATION_FACTOR="3")


def closed_ports(engine: Engine) -> None:
    """A container whose clients log in tells a stranger nothing, and is still healthy."""
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b";'
    node = engine.start(
        flags="-p 19092:9092 -p 19404:9404", KAFKA_LISTENERS="SASL_PLAINTEXT://:9092", KAFKA_SASL_ENABLED_MECHANISMS="PLAIN",
        KAFKA_SECURITY_INTER_BROKER_PROTOCOL="SASL_PLAINTEXT", KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN",
        KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=login, KAFKA_CREATE_TOPICS="orders:1:1",
    ).serving()
    wait_for("a healthy node", node.is_healthy)
    check(not stranger.leaks("127.0.0.1", 19092, "orders"), "the client port is open")
    check(get("http://127.0.0.1:19404/metrics") is None, "the metrics are open")


def guards(work: Path) -> None:
    for part in (commands, health, precedence, volumes, ways_to_start, closed_ports):
        with Engine(work) as engine:
            part(engine)


def memory(work: Path) -> None:
    """With a limit of 128 MB, the cleaner compacts a segment of 6 million records."""
    with Engine(work) as engine:
        node = engine.start(flags=f"-p 9092:9092 --memory=128m -v small:{OWN}", KAFKA_LOG_CLEANER_BACKOFF_MS="1000").serving()
        run(engine.milena, "topics", "--create", "--topic", "state", "--config", "cleanup.policy=compact")
        keys = "".join(f"k{number}:v\n" for number in range(200_000))
        for _ in range(6):
            run(engine.milena, "produce", "state", "-K:", "-z", "lz4", stdin=keys * 5)
        run(engine.milena, "configs", "--alter", "--topic", "state", "--add-config", "segment.ms=1000")

        def is_compacted() -> bool:
            check(node.is_healthy(), "the node has stopped")
            run(engine.milena, "produce", "state", "-K:", stdin="last:v\n")
            return int(node.execute("sh", "-c", f"cat {OWN}/state-0/*.log | wc -c").stdout) < 5_000_000

        wait_for("the compaction", is_compacted, 900)
        check(node.stop() == 0, "the node does not stop cleanly")
