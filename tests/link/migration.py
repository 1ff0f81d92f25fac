"""Moves a real Kafka cluster with running clients onto Milena."""
import collections
import json
import subprocess
import threading
import time
from collections.abc import Iterable

from clusters import HERE, JVM, TIMEOUT_SECONDS, Cluster, Site, Switch, packages, until

REPARTITION = "counter-KSTREAM-AGGREGATE-STATE-STORE-0000000002-repartition"
TOPICS = {"events": 3, "profiles": 1, "words": 2, "counts": 1, "orders": 2}
COMPACTION = ["cleanup.policy=compact", "segment.ms=3000", "min.cleanable.dirty.ratio=0.1"]
GROUPS = [f"{client}-{protocol}" for client in ("java", "rd") for protocol in ("classic", "consumer")]

# The key, the value, and the timestamp with the headers, by partition and offset.
Records = dict[tuple[int, int], tuple[str, str, str]]


def read(address: str, topic: str, isolation: str = "read_uncommitted") -> Records:
    command = [str(packages.python_with_clients()), str(HERE / "clients.py"), "read", address, topic, isolation]
    lines = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, check=True, timeout=TIMEOUT_SECONDS)
    rows = map(json.loads, lines.stdout.splitlines())
    return {(partition, offset): (key, value, rest) for partition, offset, key, value, rest in rows}


class Clients:
    """Both client processes, and their events by kind."""

    def __init__(self, site: Site, address: str) -> None:
        java = [*JVM, "-cp", packages.class_path("kafka-streams", packages.JAVA), str(HERE / "Clients.java"), address]
        python = [str(packages.python_with_clients()), str(HERE / "clients.py"), "run", address]
        self.events = collections.defaultdict[str, list[list[str]]](list)
        self.processes = [site.start("java", java, piped=True), site.start("librdkafka", python, piped=True)]
        for process in self.processes:
            threading.Thread(target=self.collect, args=(process.stdout,), daemon=True).start()

    def collect(self, lines: Iterable[str]) -> None:
        for kind, *words in map(str.split, lines):
            self.events[kind].append(words)

    def progress(self) -> None:
        """Waits until every client has done something more."""
        marks = {kind: len(self.events[kind]) for kind in ("acknowledged", "committed", "consumed")}

        def active() -> set[str]:
            assert not self.events["failed"], self.events["failed"][:3]
            new = {kind: self.events[kind][mark:] for kind, mark in marks.items()}
            names = {f"{kind} {words[-1].split('-')[0]}" for kind in ("acknowledged", "committed") for words in new[kind]}
            return names | {words[0] for words in new["consumed"]}

        wanted = {*GROUPS, *(f"{kind} {client}" for kind in ("acknowledged", "committed") for client in ("java", "rd"))}
        try:
            until("every client to progress", lambda: active() >= wanted)
        except AssertionError as error:
            raise AssertionError(f"{error}; idle: {wanted - active()}; {self.events['restarted'][-3:]}") from None

    def finish(self) -> None:
        for process in self.processes:
            assert process.stdin
            process.stdin.write("\n")
            process.stdin.flush()
        until("the producers to finish", lambda: len(self.events["finished"]) == 2 or self.events["failed"])
        assert not self.events["failed"], self.events["failed"][:3]


def migrate(site: Site, nodes: int) -> None:
    switch = Switch(site.stack, nodes)
    options = {"log.cleaner.backoff.ms": 1000, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000}
    kafka, milena = Cluster(site, "kafka", switch.ports, options), Cluster(site, "milena", switch.ports, options)
    switch.point_at(kafka)
    for topic, count in TOPICS.items():
        settings = [word for setting in COMPACTION for word in ("--config", setting)] if topic == "profiles" else []
        create = ["topics", "--create", "--if-not-exists", "--topic", topic, "--partitions", str(count), *settings]
        until(f"topic {topic}", lambda create=create: site.tool(*create, "-b", kafka.bootstrap, succeeds=None))  # type: ignore[misc]
    clients = Clients(site, switch.bootstrap)
    clients.progress()
    until("the first counts", lambda: read(kafka.bootstrap, "counts", "read_committed"))
    print(site.tool("link", "create", "old", "-b", milena.bootstrap, "--source-bootstrap-server", kafka.bootstrap))
    for cluster, node in ((kafka, 1), (milena, 1), (kafka, nodes), (milena, nodes))[: 4 if nodes > 1 else 2]:
        cluster.kill(node)
        time.sleep(3)
        cluster.start(node)
        clients.progress()
    assert "[writes]" in site.tool("link", "promote", "old", "-b", milena.bootstrap, "--dry-run")
    until("all groups to be held", lambda: set(site.status(milena.bootstrap, "old").get("held_groups", [])) >= {*GROUPS, "counter"})
    print(site.tool("link", "status", "-b", milena.bootstrap, succeeds=None))

    restarts, began = len(clients.events["restarted"]), time.monotonic()
    switch.point_at(milena)
    promote = ["link", "promote", "old", "-b", milena.bootstrap, "--timeout"]
    print(site.tool(*promote, "1m", succeeds=None))
    if site.status(milena.bootstrap, "old")["state"] != "promoted":
        assert abort_hanging_transactions(site, kafka), "the promotion failed although no transaction hangs in Kafka"
        print(site.tool(*promote, "3m"))
    print(f"  promoted {time.monotonic() - began:.1f} s after the switch")
    clients.progress()
    print(f"  every client had continued after {time.monotonic() - began:.1f} s")
    clients.finish()
    for words in clients.events["restarted"][restarts:]:
        print("  restarted:", *words)
        assert "MAPPING" not in "".join(words).upper(), "the target did not know a transactional ID"
    compare_topics(site, kafka, milena)
    check_clients(clients, milena.bootstrap, repeated_in_source(kafka))


def abort_hanging_transactions(site: Site, kafka: Cluster) -> int:
    """Applies the manual's remedy, and counts its uses. After a kill, Kafka sometimes completes a transaction without its markers."""
    at = ["-b", kafka.bootstrap]
    aborted = 0
    for topic in site.tool("topics", "--list", *at).split():
        table = site.tool("transactions", "find-hanging", "--topic", topic, "--max-transaction-timeout", "0", *at)
        header, *rows = map(str.split, table.splitlines())
        for row in rows:
            cells = dict(zip(header, row, strict=True))
            place = ["--topic", topic, "--partition", cells["Partition"], "--start-offset", cells["StartOffset"]]
            site.tool("transactions", "abort", *place, *at)
            print("  aborted a hanging transaction:", *place)
            aborted += 1
    return aborted


def compare_topics(site: Site, kafka: Cluster, milena: Cluster) -> None:
    ends = {(row["topic"], row["partition"]): row["copy_end"] for row in site.status(milena.bootstrap, "old")["partitions"]}
    topics = sorted({topic for topic, _ in ends})
    assert len(topics) == len(TOPICS) + 2, f"the topics of the Streams application are linked too: {topics}"
    for topic in topics:
        source = read(kafka.bootstrap, topic)
        copy = {place: record for place, record in read(milena.bootstrap, topic).items() if place[1] < ends[topic, place[0]]}
        if topic == "profiles" or topic.endswith("changelog"):
            # Each cluster compacts on its own.
            assert all(copy[place] == source[place] for place in copy.keys() & source.keys()), topic
        else:
            assert copy == source and source, f"{topic}: {len(copy)} of {len(source)} records"
    theirs, ours = (site.tool("topics", "--describe", "--topic", "profiles", "-b", it.bootstrap).split() for it in (kafka, milena))
    assert theirs[2:4] == ours[2:4] and "cleanup.policy=compact" in "".join(ours), f"{theirs}\n{ours}"


def repeated_in_source(kafka: Cluster) -> collections.Counter[str]:
    """By key, the words that Streams committed twice in the source. It can do so when a broker is killed during a commit."""
    records = collections.Counter((key, value) for key, value, _ in read(kafka.bootstrap, REPARTITION, "read_committed").values())
    repeated = collections.Counter(key for (key, _), count in records.items() for _ in range(count - 1))
    print(f"  Streams repeated {repeated.total()} words in the source")
    return repeated


def check_clients(clients: Clients, address: str, repeated: collections.Counter[str]) -> None:
    logs = {topic: read(address, topic) for topic in ("events", "words", "profiles")}
    values = {topic: collections.Counter(value for _, value, _ in log.values()) for topic, log in logs.items()}
    newest = {}
    for topic, partition, offset, value in clients.events["acknowledged"]:
        found = logs[topic].get((int(partition), int(offset))) if offset.isdigit() else None
        assert found is None or found[1] == value, f"{topic}-{partition} has {found} at offset {offset} instead of {value}"
        if topic == "profiles":
            newest[int(value.split("-")[1]) % 7] = value
        else:
            assert values[topic][value] == 1 and (found or not offset.isdigit()), f"{value} is in {topic} {values[topic][value]} times"
    assert all(values["profiles"][value] == 1 for value in newest.values())

    orders = collections.Counter(value for _, value, _ in read(address, "orders", "read_committed").values())
    assert set(orders.values()) == {2}, "each visible transaction is in both partitions, once"
    assert all(value in orders for value, in clients.events["committed"])
    assert not any(value in orders for value, in clients.events["aborted"])

    def consumed(group: str) -> list[tuple[int, int]]:
        return [(int(partition), int(offset)) for name, partition, offset in clients.events["consumed"] if name == group]

    until("the consumers to read every record", lambda: all(set(consumed(group)) == logs["events"].keys() for group in GROUPS))
    words = collections.Counter(key for key, _, _ in logs["words"].values()) + repeated
    expected = {key: str(count) for key, count in words.items()}

    def counts() -> dict[str, str]:
        return {key: value for _, (key, value, _) in sorted(read(address, "counts", "read_committed").items())}

    until("the counts", lambda: sum(map(int, counts().values())) >= words.total())
    time.sleep(5)
    assert counts() == expected, f"{counts()} instead of {expected}"
    repeats = {group: len(consumed(group)) - len(logs["events"]) for group in GROUPS}
    print(f"  {len(clients.events['acknowledged'])} records, {len(orders)} transactions, exact counts; consumed again: {repeats}")
