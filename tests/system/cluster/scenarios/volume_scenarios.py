"""Tests the write path's assumptions about the kernel, on a real XFS and ext4: what survives a power cut, and what a send costs."""
import functools
import itertools
import os
import subprocess
import time
from collections import Counter
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from rig.cluster import fixture, journal_files
from rig.cluster.nodes import Cluster, Milena, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Failure, Skipped, check, wait_for
from rig.cluster.volume import Model, TearingVolume, Volume
from rig.cluster.workload import SHORT_TIMEOUTS, Clients, NumberProducer, read_all, value_of

KEYS, SENDS = 600, 300
TORN_CUTS_MAX = 30


class Site:
    """A cluster whose nodes each have a volume."""

    def __init__(self, context: Context, nodes: int, model: Model, options: dict[str, str], kind: type[Volume] = TearingVolume) -> None:
        self.random = context.random
        self.volumes = [kind(context, context.directory / f"volume-{number}", model) for number in range(nodes)]
        self.cluster = fixture.new_cluster(context)
        self.cluster.options |= options
        self.cluster.create_voters(nodes)
        for node, volume in zip(self.cluster.nodes.values(), self.volumes, strict=True):
            node.data = volume.path / "data"
            self.cluster.configure(node, voter=True)
        self.cluster.format_and_start()

    def cut_power(self) -> None:
        """Leaves the nodes stopped, and their file systems mounted again."""
        nodes = self.cluster.running()
        for volume in self.volumes:
            volume.cut_power(self.random.choice((512, 4096)))
        for node in nodes:
            node.process.kill()
        for node, volume in zip(nodes, self.volumes, strict=True):
            volume.fail_requests()
            node.wait_for_exit()
            volume.restore_power()

    def start(self) -> None:
        for node in self.cluster.nodes.values():
            node.start()


def tool(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([cluster.program.binary, *arguments, "-b", cluster.bootstrap], capture_output=True, text=True)


class Activity:
    """Repeats `step` on a thread."""

    def __init__(self, clients: Clients) -> None:
        self.clients, self.steps, self.is_finishing, self.has_finished = clients, 0, False, False
        clients.spawn(self.run)

    def run(self) -> None:
        while not (self.clients.stopping.wait(0.1) or self.is_finishing):
            self.step()
            self.steps += 1
        self.has_finished = True

    def wait_for_progress(self) -> None:
        goal = self.steps + 3
        self.clients.wait_for(lambda: f"progress of {type(self).__name__}", lambda: self.steps >= goal, 2 * TIMEOUT_SECONDS)

    def finish(self) -> None:
        self.is_finishing = True
        self.clients.wait_for(lambda: f"the end of {type(self).__name__}", lambda: self.has_finished)
        self.verify()


class Table(Activity):
    """Rewrites a compacted topic in batches that bypass the journal, so that segments roll and the cleaner runs."""

    def __init__(self, clients: Clients, replicas: int) -> None:
        options = {"cleanup.policy": "compact", "segment.bytes": str(1 << 20), "min.cleanable.dirty.ratio": "0.01"}
        clients.create_topic("table", 2, replicas, options | {"file.delete.delay.ms": "0"})
        self.producer = Producer(clients.options | {"enable.idempotence": True, "linger.ms": 50})
        super().__init__(clients)

    def step(self) -> None:
        def on_delivery(offset: int, error: KafkaError | None, message: Message) -> None:
            check(not error and message.offset() in (offset, None), f"row {offset} of the table got {error or message.offset()}")

        for key in range(KEYS):
            delivered = functools.partial(on_delivery, (self.steps * KEYS + key) // 2)
            self.producer.produce("table", f"{self.steps:01000}", str(key), partition=key % 2, on_delivery=delivered)
        check(self.producer.flush(TIMEOUT_SECONDS) == 0, "the table's rows were not acknowledged")

    def verify(self) -> None:
        rows = {int(message.key()): int(message.value()) for message in read_all(self.clients, "table", 2)}
        check(rows == dict.fromkeys(range(KEYS), self.steps - 1), "the table lacks its latest rows")
        wait_for("a compaction", lambda: len(read_all(self.clients, "table", 2)) < self.steps * KEYS)


class Transactions(Activity):
    """Writes each number to three partitions, and aborts every third transaction."""

    def __init__(self, clients: Clients, replicas: int) -> None:
        clients.create_topic("ledger", 3, replicas)
        self.producer = Producer(clients.options | {"transactional.id": "ledger"})
        self.producer.init_transactions(TIMEOUT_SECONDS)
        self.committed: list[int] = []
        super().__init__(clients)

    def step(self) -> None:
        self.producer.begin_transaction()
        try:
            for index in range(3):
                self.producer.produce("ledger", str(self.steps), partition=index)
            self.producer.flush(TIMEOUT_SECONDS)
            if self.steps % 3:
                self.producer.commit_transaction(TIMEOUT_SECONDS)
                self.committed.append(self.steps)
                return
        except KafkaException as error:
            check(error.args[0].txn_requires_abort(), f"transaction {self.steps}: {error}")
        self.producer.abort_transaction(TIMEOUT_SECONDS)

    def verify(self) -> None:
        def found() -> Counter[int]:
            return Counter(int(message.value()) for message in read_all(self.clients, "ledger", 3))

        check(self.committed, "no transaction was committed")
        wait_for(lambda: f"the transactions {self.committed}, not {found()}", lambda: found() == Counter(self.committed * 3))


class TopicChanges(Activity):
    """Creates topics and deletes every other one. A command that failed may or may not have had its effect."""

    def __init__(self, clients: Clients) -> None:
        self.exists: dict[str, bool] = {}
        super().__init__(clients)

    def step(self) -> None:
        name, is_kept = f"changing-{self.steps}", self.steps % 2 == 0
        actions = ["--create"] if is_kept else ["--create", "--delete"]
        if all(tool(self.clients.cluster, "topics", action, "--topic", name).returncode == 0 for action in actions):
            self.exists[name] = is_kept

    def verify(self) -> None:
        def wrong() -> list[str]:
            partitions = self.clients.cluster.metadata().partitions
            return [name for name, exists in self.exists.items() if ((name, 0) in partitions) != exists]

        check(self.exists, "no topic change was acknowledged")
        wait_for(lambda: f"the acknowledged changes of {wrong()}", lambda: not wrong())


def power_cuts(file_system: str, nodes: int, context: Context) -> None:
    options = {"log.cleaner.backoff.ms": "100", "transaction.state.log.num.partitions": "2"}
    site = Site(context, nodes, Model(file_system=file_system, has_cache=file_system == "ext4"), options)
    workload = fixture.start_workload(context, site.cluster, nodes)
    activities = [Table(workload, nodes), Transactions(workload, nodes), TopicChanges(workload)]
    for cut in range(context.arguments.rounds + 1):
        if cut:
            time.sleep(context.random.random())
            site.cut_power()
            site.start()
        workload.producer.wait_for_progress()
        for activity in activities:
            activity.wait_for_progress()
    for activity in activities:
        activity.finish()
    workload.verify()


def torn_journal(file_system: str, context: Context) -> None:
    """Cuts the power until a whole journal frame lies beyond a missing one, which only the overlap field tells from damage."""
    site = Site(context, 1, Model(file_system=file_system, latency_us=15_000), {})
    node = site.cluster.nodes[1]
    clients = context.enter_context(Clients(site.cluster, SHORT_TIMEOUTS))
    clients.create_topic("numbers", 3, 1, {"retention.ms": "-1"})
    producer = NumberProducer(clients, "numbers", 3, {"linger.ms": 0})
    cuts = 0
    overtakers: list[journal_files.Frame] = []
    while not overtakers:
        check(cuts < TORN_CUTS_MAX, f"none of {cuts} power cuts left a journal frame beyond a missing one")
        producer.wait_for_progress()
        time.sleep(0.3 + context.random.random() / 2)
        site.cut_power()
        cuts += 1
        if overtakers := journal_files.overtakers(node.data):
            if name := os.environ.get("KEEP_JOURNAL"):
                journal_files.keep_sample(name, node.data, producer.acknowledged)
            check_refusal_without_overlap(node, overtakers)
        site.start()
    print(f"  cut {cuts} left {len(overtakers)} frames beyond a missing one")
    producer.wait_for_progress()
    producer.finish()
    check_numbers(clients, producer)


def check_numbers(clients: Clients, producer: NumberProducer) -> None:
    found = sorted((message.partition(), message.offset(), message.value()) for message in read_all(clients, "numbers", 3))
    sent = [(index, number, value_of(index, number)) for index in range(3) for number in range(producer.sent)]
    check(found == sent, f"{len(sent)} records were acknowledged, and {len(found)} are stored or some differ")


def check_refusal_without_overlap(node: Node, overtakers: list[journal_files.Frame]) -> None:
    """Shows that a recovery that ignored the overlap field would fail the scenario."""
    with journal_files.without_overlap(overtakers):
        node.start()
        check(node.wait_for_exit() != 0 and "is damaged" in node.output(), f"the frames passed without their field:\n{node.log_tail()}")


def page_cache_loses(file_system: str, context: Context) -> None:
    """Shows that the power cuts detect a missing fsync."""
    context.arguments.set.append("durability=page-cache")
    context.callback(context.arguments.set.pop)
    try:
        power_cuts(file_system, 1, context)
    except Failure as failure:
        signs = ("was acknowledged with offset", "of the table got", "was not delivered", " holds ", "transaction ", "_FATAL")
        check(any(sign in str(failure) for sign in signs), f"the failure is not a loss: {failure}")
        print(f"  detected: {str(failure).splitlines()[-1]}")
    else:
        raise Failure("page-cache durability survived the power cuts")


def single_sends(file_system: str, context: Context) -> None:
    site = Site(context, 1, Model(file_system=file_system), {}, Volume)
    clients = context.enter_context(Clients(site.cluster, SHORT_TIMEOUTS))
    clients.create_topic("single", 1, 1)
    producer, writes = Producer(clients.options | {"linger.ms": 0}), []
    for _ in range(SENDS):
        before = site.volumes[0].writes()
        producer.produce("single", b"record")
        check(producer.flush(TIMEOUT_SECONDS) == 0, "a record was not acknowledged")
        writes.append(site.volumes[0].writes() - before)
        # The file's time changes with each tick of the kernel's clock, and O_SYNC would commit it.
        time.sleep(0.01)
    check(min(writes) == 1 and writes.count(1) > 0.8 * SENDS, f"sends by their number of device writes: {Counter(writes)}")


def journal_across_releases(context: Context) -> None:
    """Each release replays the journal that the other left, with overlapping writes in ours."""
    if not context.arguments.old_milena:
        raise Skipped("pass --old-milena")
    site = Site(context, 1, Model(latency_us=8000), {})
    clients, node = context.enter_context(Clients(site.cluster, SHORT_TIMEOUTS)), site.cluster.nodes[1]
    clients.create_topic("numbers", 3, 1)
    producer = NumberProducer(clients, "numbers", 3, {"linger.ms": 0})
    for program in (Milena(context.arguments.old_milena.resolve()), context.program):
        producer.wait_for_progress()
        time.sleep(1)
        node.program = program
        site.cut_power()
        site.start()
        producer.wait_for_progress()
        check("journal_replayed" in node.output(), f"{program.binary} replayed nothing")
    producer.finish()
    check(len(read_all(clients, "numbers", 3)) == 3 * producer.sent, "records are missing")


def asynchronous_commits(context: Context) -> None:
    """A consumer that commits after each record of a backlog keeps its group, although each write takes 4 ms."""
    count = 50_000
    site = Site(context, 1, Model(latency_us=4000), {"group.min.session.timeout.ms": "6000"}, Volume)
    clients = context.enter_context(Clients(site.cluster, {}))
    clients.create_topic("backlog", 1, 1)
    producer = Producer(clients.options)
    for _ in range(count):
        producer.produce("backlog", bytes(100))
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the backlog was not acknowledged")
    committed, problems = [], []

    def on_commit(error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        (problems if error else committed).append(error or partitions[0].offset)

    options = {"group.id": "backlog", "auto.offset.reset": "earliest", "enable.auto.commit": False, "on_commit": on_commit}
    consumer = Consumer(clients.options | options)
    consumer.subscribe(["backlog"], on_lost=lambda *_: problems.append("the consumer lost its group"))
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while len(committed) < count and not problems and time.monotonic() < deadline:
        if record := consumer.poll(0.1):
            consumer.commit(record, asynchronous=True)
    check(not problems and committed == list(range(1, count + 1)), f"{len(committed)} commits were acknowledged; {problems[:1]}")
    consumer.close()


def compressed_journal(context: Context) -> None:
    """A saturated volume makes the journal compress, and a power cut loses nothing. The previous release recovers such a journal too."""
    site = Site(context, 1, Model(latency_us=6000), {"milena.journal.bypass.bytes": str(1 << 30), "milena.journal.bytes": str(64 << 20)})
    node = site.cluster.nodes[1]
    clients = context.enter_context(Clients(site.cluster, SHORT_TIMEOUTS))
    clients.create_topic("numbers", 3, 1, {"retention.ms": "-1"})
    # At a higher rate, the batches that gather during one write are too large to be compressed.
    producer = NumberProducer(clients, "numbers", 3, {"linger.ms": 0}, interval=0.0005)

    def first_compressed() -> list[int]:
        """For each file with a compressed entry, the place of the first frame that has one."""
        files = (journal_files.consecutive_frames(path) for path in journal_files.files(node.data))
        places = ([place for place, frame in enumerate(frames) if journal_files.COMPRESSED in frame.kinds] for frames in files)
        return [found[0] for found in places if found]

    site.volumes[0].command("l", 200_000)
    wait_for("a compressed entry", first_compressed)
    # The entry is visible before its write has ended, and the power cut must not lose it.
    for _ in range(2):
        producer.wait_for_progress()
    site.cut_power()
    if name := os.environ.get("KEEP_JOURNAL"):
        journal_files.keep_sample(name, node.data, producer.acknowledged)
    if old := context.arguments.old_milena:
        check(first_compressed()[0] > 0, "the first compressed entry is not in the middle of a file")
        node.program = Milena(old.resolve())
    site.start()
    producer.finish()
    if old:
        node.stop()
        node.program = context.program
        node.start()
        site.cluster.wait_until_healthy()
    check_numbers(clients, producer)


def saturation(context: Context) -> None:
    """`doctor` names a volume at its limit, and stops once the same records are compressed."""
    site = Site(context, 1, Model(mib_per_second=4), {}, Volume)
    clients = context.enter_context(Clients(site.cluster, {}))
    clients.create_topic("bulk", 1, 1)
    for codec, is_saturated in (("none", True), ("lz4", False)):
        producer = Producer(clients.options | {"compression.type": codec})

        def is_reported(producer: Producer = producer) -> bool:
            while len(producer) < 8000:
                producer.produce("bulk", bytes(1000))
            time.sleep(1)
            producer.poll(0)
            return "is at its limit" in tool(site.cluster, "doctor").stdout

        check(is_reported() != is_saturated, "the warning changed at once")
        wait_for(f"doctor's verdict with the codec {codec}", lambda expected=is_saturated: is_reported() == expected, 3 * TIMEOUT_SECONDS)
        producer.flush(TIMEOUT_SECONDS)


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "volume_releases": journal_across_releases,
    "volume_saturation": saturation,
    "volume_commits": asynchronous_commits,
    "volume_compression": compressed_journal,
}
for kind, count in itertools.product(("xfs", "ext4"), (1, 3)):
    SCENARIOS[f"volume_cuts_{kind}_{count}"] = functools.partial(power_cuts, kind, count)
    SCENARIOS[f"volume_sends_{kind}"] = functools.partial(single_sends, kind)
    SCENARIOS[f"volume_page_cache_{kind}"] = functools.partial(page_cache_loses, kind)
    SCENARIOS[f"volume_torn_{kind}"] = functools.partial(torn_journal, kind)
