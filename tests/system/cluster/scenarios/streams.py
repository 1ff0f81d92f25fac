"""Three instances of milena-streams' word count example keep exact counts while they and the brokers are killed."""
import contextlib
import itertools
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from clients.workers import Worker
from confluent_kafka import KafkaError, TopicPartition
from rig.cluster.support import Context, check
from rig.cluster.workload import Clients
from scenarios.transactions import PARTITIONS, Run

WORDS = [f"word{number}" for number in range(500)]
INPUT_PARTITIONS = 6
LINES_PER_ROUND = 6000
# What is killed in each round. A killed "state" is an instance whose state directory is deleted before it starts again.
VICTIMS = ("worker", "broker", "state", "worker and broker", "all brokers", "worker", "state", "worker and broker")


class Instance(Worker):
    def start(self) -> None:
        with self.log.open("ab") as log:
            command = ["setpriv", "--pdeathsig=KILL", *self.command]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.log.parent)

    def supervise(self) -> None:
        check(self.process.poll() is None, f"an instance has exited; see {self.log}")

    @property
    def state(self) -> Path:
        return self.log.with_suffix(".state")


class WordCount(Run):
    """`count` is the sum of the latest counts. With a cache, a count may skip numbers but must still grow."""

    def __init__(self, context: Context, cached: bool, clients: Clients | None = None, inputs: int = INPUT_PARTITIONS) -> None:
        self.cached = cached
        super().__init__(context, "lines", "counts", clients, inputs)

    def add_instance(self, name: str, *properties: str) -> None:
        log = self.context.directory / f"{name}.log"
        command = [self.context.arguments.word_count.resolve(), "--bootstrap-server", self.cluster.bootstrap]
        command += ["--input", self.source, "--output", self.sink, "--state-dir", log.with_suffix(".state")]
        common = ("replication.factor=3", "session.timeout.ms=6000", "heartbeat.interval.ms=500")
        self.workers.append(Instance(command + [f"--set={each}" for each in (*common, *properties)], log))
        self.context.callback(self.workers[-1].kill)

    def delete_state(self) -> None:
        instance = self.context.random.choice(self.workers)
        print(f"  killing an instance and deleting its state after {self.count} records")
        instance.kill()
        shutil.rmtree(instance.state)
        instance.start()

    def check_output(self) -> None:
        consumer = self.reader("read_committed")
        consumer.assign([TopicPartition(self.sink, index, 0) for index in range(PARTITIONS)])
        while not self.clients.stopping.is_set():
            for message in consumer.consume(1000, 0.05):
                if not (error := message.error()):
                    word, count = message.key(), int.from_bytes(message.value(), "big")
                    step = count - self.last.get(word, 0)
                    check(step > 0 if self.cached else step == 1, f"{word!r} went from {count - step} to {count}")
                    self.last[word] = count
                    self.count += step
                elif error.code() == KafkaError._PARTITION_EOF:
                    self.checked[message.partition()] = message.offset()
        consumer.close()


def word_count(context: Context, cached: bool, *properties: str) -> None:
    run, expected = WordCount(context, cached), Counter[bytes]()
    for index in range(3):
        run.add_instance(f"instance-{index}", *properties)
    for victims in VICTIMS:
        run.wait_for_output(before := expected.total())
        lines = [context.random.choices(WORDS, k=5) for _ in range(LINES_PER_ROUND)]
        expected.update(word.encode() for word in itertools.chain(*lines))
        # The second half arrives just before the kill, so that transactions are open.
        records = [(number % INPUT_PARTITIONS, None, " ".join(line)) for number, line in enumerate(lines)]
        run.write(records[: LINES_PER_ROUND // 2])
        run.wait_for_output(before + 1)
        run.write(records[LINES_PER_ROUND // 2 :])
        time.sleep(context.random.uniform(0, 0.1))
        if victims == "state":
            run.delete_state()
        else:
            run.kill(victims)
        run.cluster.wait_until_healthy()
    # The summary that `verify` prints assumes one output record for each word.
    with contextlib.redirect_stdout(None):
        run.verify(dict(expected))
    print(f"  verified the counts of {run.count} words")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "streams_word_count": lambda context: word_count(context, False, "statestore.cache.max.bytes=0"),
    "streams_cache_and_standbys": lambda context: word_count(context, True, "num.standby.replicas=1", "num.stream.threads=2"),
}
