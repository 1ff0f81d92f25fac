#!/usr/bin/env python3
"""Records librdkafka's property names and partitioner results for tests/outside: `record_librdkafka.py MILENA`.

It needs `pip install confluent-kafka`.
"""
import ctypes
import sys
import tempfile
from pathlib import Path

import confluent_kafka
from rig import broker

DATA = Path(__file__).resolve().parent.parent / "outside" / "tests" / "client"
PARTITIONS = 7
PARTITIONERS = ("consistent", "consistent_random", "murmur2", "murmur2_random", "fnv1a", "fnv1a_random")
KEYS = ["", "a", "ab", "abc", "Zoë", "日本語", *(f"order-{number * number}" for number in range(40))]


def property_names() -> list[str]:
    """The names that a properties file can set. Callbacks and other pointers are left out."""
    library = ctypes.CDLL(str(next(Path(confluent_kafka.__file__).parent.parent.glob("confluent_kafka.libs/librdkafka*"))))
    libc = ctypes.CDLL(None)
    libc.fopen.restype = ctypes.c_void_p
    with tempfile.NamedTemporaryFile("r") as table:
        file = ctypes.c_void_p(libc.fopen(table.name.encode(), b"w"))
        library.rd_kafka_conf_properties_show(file)
        libc.fclose(file)
        return sorted({row.split()[0] for row in table if "*Type:" in row and "see dedicated API" not in row and "*Type: *" not in row})


def partitions(address: str, partitioner: str) -> list[str]:
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "partitioner": partitioner})
    chosen: dict[str, int] = {}

    def note(_: object, record: confluent_kafka.Message) -> None:
        chosen[record.value().decode()] = record.partition()

    for key in KEYS:
        producer.produce("t", key=key, value=key, on_delivery=note)
    producer.flush(30)
    return [f"{partitioner}\t{key}\t{chosen[key]}" for key in KEYS if key or partitioner != "consistent_random"]


def main() -> None:
    version = f"# librdkafka {confluent_kafka.libversion()[0]}, recorded by tests/client/record_librdkafka.py"
    (DATA / "librdkafka-properties.txt").write_text("\n".join([version, *property_names(), ""]))
    with broker.Milena(sys.argv[1], f"num.partitions={PARTITIONS}\n") as address:
        rows = [row for partitioner in PARTITIONERS for row in partitions(address, partitioner)]
    (DATA / "librdkafka-partitions.txt").write_text("\n".join([version, *rows, ""]))


if __name__ == "__main__":
    main()
