"""The history that the clients of history.py record, and what must be true of it.

Events, as Java prints them with tabs between the fields and `-` for null:

    acknowledged TOPIC PARTITION OFFSET VALUE TIME_MS    a write outside a transaction
    write LABEL VALUE, update LABEL KEY VALUE            a transaction is about to write to `txn`, or to the compacted `table`
    outcome LABEL unknown|committed                      a commit is about to be sent, or has succeeded; otherwise it is aborted
    read READER TOPIC PARTITION OFFSET VALUE             by a reader of whole partitions
    delivered GROUP TOPIC PARTITION OFFSET VALUE         by a member of a group
    counted WHAT, failed CLIENT WHY, finished CLIENT

A value is its writer's name and increasing numbers, separated by colons.
"""

import bisect
import struct
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

Place = tuple[str, int]
# The offset, key and value of each committed record, by partition.
Logs = dict[Place, list[tuple[int, str | None, str | None]]]


@dataclass
class Transaction:
    outcome: str = "aborted"
    values: list[str] = field(default_factory=list)
    updates: dict[str, str | None] = field(default_factory=dict)


class History:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.acknowledged: list[tuple[Place, int | None, str, int]] = []
        self.transactions: dict[str, Transaction] = defaultdict(Transaction)
        self.read: dict[str, dict[Place, list[tuple[int, str]]]] = defaultdict(lambda: defaultdict(list))
        self.delivered: dict[str, set[tuple[Place, int, str]]] = defaultdict(set)
        self.counts: Counter[str] = Counter()
        self.failures: list[str] = []
        self.finished: set[str] = set()

    def add(self, *event: object) -> None:
        with self.lock:
            match event:
                case ("acknowledged", topic, partition, offset, value, time_ms):
                    self.acknowledged.append(((topic, int(partition)), None if offset is None else int(offset), value, int(time_ms)))
                case ("write", label, value):
                    self.transactions[label].values.append(value)
                case ("update", label, key, value):
                    self.transactions[label].updates[key] = value
                case ("outcome", label, outcome):
                    self.transactions[label].outcome = outcome
                case ("read", reader, topic, partition, offset, value):
                    self.read[reader][topic, int(partition)].append((int(offset), value))
                case ("delivered", group, topic, partition, offset, value):
                    self.delivered[group].add(((topic, int(partition)), int(offset), value))
                case ("counted", what):
                    self.counts[what] += 1
                case ("finished", client):
                    self.finished.add(client)
                case _:
                    self.failures.append(" ".join(map(str, event)))


def producers_of(folder: Path) -> list[tuple[int, tuple[int, int]]]:
    """The base offset of each stored batch, with its producer ID and epoch."""
    batches = []
    for segment in sorted(folder.glob("*.log")):
        data, position = segment.read_bytes(), 0
        while position < len(data):
            base, length, producer, epoch = struct.unpack_from(">qi31xqh", data, position)
            batches.append((base, (producer, epoch)))
            position += 12 + length
    return batches


def without_resends(history: History, logs: Logs, folders: dict[int, Path]) -> Logs:
    """Leaves out what librdkafka sent again under a new producer epoch, which no broker can recognize as a duplicate."""
    kept = dict(logs)
    for index, folder in folders.items():
        batches, first_senders = producers_of(folder), {}
        kept["plain", index] = []
        for record in logs["plain", index]:
            offset, _, value = record
            sender = batches[bisect.bisect_right(batches, offset, key=lambda batch: batch[0]) - 1][1]
            if first_senders.setdefault(value, sender) != sender and value.startswith("rdkafka"):
                history.counts["duplicates that librdkafka sent under a new epoch"] += 1
            else:
                kept["plain", index].append(record)
    return kept


def order_violations(logs: Logs) -> Iterator[str]:
    """A duplicate is a violation of the order too."""
    for place, records in logs.items():
        last: dict[str, list[int]] = {}
        for offset, _, value in records if place[0] != "table" else []:
            writer, *texts = value.rstrip(".").split(":")
            numbers = list(map(int, texts))
            if last.get(writer, []) >= numbers:
                yield f"{place} has {value[:30]} at offset {offset}, after {last[writer]}"
            last[writer] = numbers


def lost_writes(history: History, logs: Logs) -> Iterator[str]:
    offsets = defaultdict(set)
    for place, records in logs.items():
        for offset, _, value in records:
            offsets[place, value].add(offset)
    for place, offset, value, _ in history.acknowledged:
        found = offsets[place, value]
        if place[0] == "plain" and not (found and (offset is None or offset in found)):
            yield f"{value[:30]} was acknowledged at {offset} of {place}, and is at {found or 'no offset'}"


def torn_transactions(history: History, logs: Logs) -> Iterator[str]:
    visible = {value for (topic, _), records in logs.items() for _, _, value in records if topic == "txn"}
    for label, transaction in history.transactions.items():
        count, whole = len(visible.intersection(transaction.values)), len(transaction.values)
        if count not in {"aborted": {0}, "unknown": {0, whole}, "committed": {whole}}[transaction.outcome]:
            yield f"{label} is {transaction.outcome}, and {count} of its {whole} records are visible"


def wrong_keys(history: History, logs: Logs) -> Iterator[str]:
    """Each key has one writer, so its transactions' order decides its value."""
    visible = {value for (topic, _), records in logs.items() for _, _, value in records if topic == "txn"}
    expected: dict[str, str | None] = {}
    for transaction in history.transactions.values():
        if visible.intersection(transaction.values):
            expected |= transaction.updates
    found = {key: value for (topic, _), records in logs.items() for _, key, value in records if topic == "table"}
    for key in expected.keys() | found.keys():
        if expected.get(key) != found.get(key):
            yield f"the compacted topic has {key}={found.get(key)}, and the last committed value is {expected.get(key)}"


def wrong_copies(logs: Logs) -> Iterator[str]:
    for topic, index in logs:
        if topic == "txn" and [record[2] for record in logs["txn", index]] != [record[2] for record in logs["copy", index]]:
            yield f"copy-{index} has {len(logs['copy', index])} records, which differ from the {len(logs['txn', index])} of its input"


def wrong_reads(history: History, logs: Logs, readers: list[str], groups: list[str]) -> Iterator[str]:
    for reader in readers:
        for place, records in logs.items():
            seen, expected = history.read[reader][place], [(offset, value) for offset, _, value in records]
            if place[0] != "table" and seen != expected:
                foreign = sorted(set(seen) - set(expected))[:2]
                yield f"{reader} read {len(seen)} of the {len(expected)} records of {place}; not among them: {foreign}"
    wanted = {(place, offset, value) for place, records in logs.items() for offset, _, value in records if place[0] in ("plain", "txn")}
    for group in groups:
        if (delivered := history.delivered[group]) != wanted:
            yield f"the {group} missed {len(wanted - delivered)} records, and got {len(delivered - wanted)} that are not committed"
