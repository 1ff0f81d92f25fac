"""Java's idempotent producer retries batches that a frozen leader had replicated, after it has sent many more to the new leader."""
import json
import signal
import subprocess
import time
from collections.abc import Callable

from clients.workers import JAVA
from rig.cluster import launch
from rig.cluster.fixture import new_cluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, Clients, read_all

TOPIC, RECORDS = "retried", 1000
# The producer finds the new leader well before its requests to the frozen one time out.
PRODUCER_OPTIONS = "metadata.max.age.ms=500\nrequest.timeout.ms=15000\ndelivery.timeout.ms=40000\nretries=1000000\n"


def retry_to_new_leader(context: Context) -> None:
    cluster = new_cluster(context)
    cluster.create_voters()
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    clients.create_topic(TOPIC, 1, 3)
    cluster.wait_until_healthy()
    options, output = context.directory / "producer.properties", context.directory / "producer.log"
    options.write_text(PRODUCER_OPTIONS)
    command = [*JAVA, "-cp", launch.java_class_path("kafka-tools"), "org.apache.kafka.tools.VerifiableProducer", "--topic", TOPIC]
    command += ["--bootstrap-server", cluster.bootstrap, "--command-config", str(options)]
    command += ["--max-messages", str(RECORDS), "--throughput", "50"]
    producer = subprocess.Popen(command, stdout=context.enter_context(output.open("wb")), stderr=subprocess.STDOUT)
    context.callback(producer.kill)
    wait_for("the first acknowledgements", lambda: output.read_text().count("producer_send_success") > 100)

    # While the third replica is frozen, the successor receives batches that the leader cannot acknowledge.
    leader, _, third = (cluster.nodes[node] for node in cluster.metadata().partitions[TOPIC, 0].replicas)
    third.signal(signal.SIGSTOP)
    time.sleep(0.4)
    leader.signal(signal.SIGSTOP)
    third.signal(signal.SIGCONT)
    producer.wait(2 * TIMEOUT_SECONDS)
    leader.signal(signal.SIGCONT)

    events = [json.loads(line) for line in output.read_text().splitlines() if line.startswith("{")]
    offsets = {int(event["value"]): event["offset"] for event in events if event["name"] == "producer_send_success"}
    check(len(offsets) == RECORDS, f"{RECORDS - len(offsets)} sends have failed")
    check(all(value == offset for value, offset in offsets.items()), "an acknowledgement has the wrong offset")
    cluster.wait_until_healthy()
    check([int(message.value()) for message in read_all(clients, TOPIC, 1)] == list(range(RECORDS)), "the log differs from what was sent")


SCENARIOS: dict[str, Callable[[Context], None]] = {"retry_to_new_leader": retry_to_new_leader}
