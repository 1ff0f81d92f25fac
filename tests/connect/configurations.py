"""Configurations in the shape of public ones, with only addresses and credentials changed: each works, or is refused with the remedy."""
import gzip
import subprocess

from formats import committed
from mirror_cases import FLOW
from objects import Seaweed
from rig.servers import Site, stop, until

S3, PARTITIONER = "io.confluent.connect.s3", "io.confluent.connect.storage.partitioner"
JSON = {"value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false"}
EVENT = '{"occurred_on":"2024-03-14T23:30:00+00:00"}'

BACKUP = {"format.class": f"{S3}.format.bytearray.ByteArrayFormat", "flush.size": "5"}
BACKUP |= {"value.converter": "org.apache.kafka.connect.converters.ByteArrayConverter"}
EVENTS = JSON | {"format.class": f"{S3}.format.json.JsonFormat", "timestamp.extractor": "RecordField", "timestamp.field": "occurred_on"}
EVENTS |= {"flush.size": "5", "rotate.schedule.interval.ms": "600000", "partition.duration.ms": "3600000", "s3.object.tagging": "false"}
EVENTS |= {"s3.compression.type": "gzip", "s3.elastic.buffer.enable": "true", "s3.elastic.buffer.init.capacity": "4096", "locale": "US"}
EVENTS |= {"s3.part.size": "5242880", "schema.compatibility": "NONE", "timezone": "UTC", "partition.field.format.path": "false"}
MESH = {"format.class": f"{S3}.format.avro.AvroFormat", "partitioner.class": f"{PARTITIONER}.HourlyPartitioner", "locale": "en"}
MESH |= {"partition.duration.ms": "300000", "rotate.schedule.interval.ms": "20000", "flush.size": "5", "timezone": "Europe/Zurich"}
MESH |= {"schema.generator.class": "io.confluent.connect.storage.hive.schema.DefaultSchemaGenerator", "topics.dir": "topics/state.v1"}
WAREHOUSE = {"format.class": f"{S3}.format.parquet.ParquetFormat", "parquet.codec": "zstd", "schema.compatibility": "BACKWARD"}
WAREHOUSE |= {"partitioner.class": f"{PARTITIONER}.TimeBasedPartitioner", "path.format": "'dt'=YYYY'-'MM'-'dd/'hr'=HH'/east'"}
WAREHOUSE |= {"partition.duration.ms": "3600000", "s3.part.retries": "14", "s3.part.size": "104857600", "s3.retry.backoff.ms": "1000"}
WAREHOUSE |= {"value.converter": "io.confluent.connect.protobuf.ProtobufConverter", "filename.offset.zero.pad.width": "20"}
REMEDIED = {"format.class": "JsonFormat", "timestamp.extractor": "RecordField", "timestamp.field": "occurred_on", "flush.size": "5"}
REMEDIED |= JSON | {"schema.compatibility": "NONE"}

REFUSED = [(MESH | {"avro.codec": "bzip2"}, ["null, deflate or snappy"]), (WAREHOUSE, ["set NONE", "schema.registry.url is required"])]
WORKING = {
    "backup": (BACKUP, "topics/backup/partition=0/backup+0+0000000000.bin"),
    "events": (EVENTS, "topics/events/partition=0/events+0+0000000000.json.gz"),
    "mesh": (MESH | REMEDIED, "topics/state.v1/mesh/year=2024/month=03/day=15/hour=00/mesh+0+0000000000.json"),
    "warehouse": (WAREHOUSE | REMEDIED, f"topics/warehouse/dt=2024-03-14/hr=23/east/warehouse+0+{0:020}.json"),
}


def sink_configurations(site: Site) -> None:
    store, bootstrap = Seaweed(site), site.broker()
    process, rest = site.worker("milena", bootstrap, "workers", {})
    common = {"connector.class": f"{S3}.S3SinkConnector", "storage.class": f"{S3}.storage.S3Storage", **store.options}
    for config, remedies in REFUSED:
        code, body = rest.call("PUT", "/connectors/refused/config", common | config | {"topics": "t"})
        assert code == 400 and all(remedy in body["message"] for remedy in remedies), body
    for topic, (config, _) in WORKING.items():
        site.tool(bootstrap, f"produce --topic {topic}", f"{EVENT}\n" * 5)
        code, body = rest.call("PUT", f"/connectors/{topic}/config", common | config | {"topics": topic})
        assert code == 201, body
    site.tool(bootstrap, "produce --topic avro", f"{EVENT}\n" * 5)
    assert rest.call("PUT", "/connectors/avro/config", common | MESH | {"topics": "avro"})[0] == 201
    until("all objects", lambda: all(committed(rest, name) == 5 for name in [*WORKING, "avro"]))
    contents = store.contents()
    containers = [contents.pop(name) for name in list(contents) if name.startswith("topics/state.v1/avro/year=") and name.endswith(".avro")]
    assert all(file.startswith(b"Obj\x01") for file in containers) and b"".join(containers).count(EVENT.encode()) == 5
    texts = {name: (gzip.decompress(content) if name.endswith(".gz") else content).decode() for name, content in contents.items()}
    assert texts == {name: f"{EVENT}\n" * 5 for _, name in WORKING.values()}, texts
    stop(process)


def mirror_configurations(site: Site) -> None:
    source, target = site.broker(), site.broker()
    site.tool(source, "produce --topic test-topic", "copied")
    # The aliases are also prefixes of connector options.
    lab = {name: value for name, value in FLOW.items() if name.endswith("replication.factor")}
    lab |= {"clusters": "source, target", "source.bootstrap.servers": source, "target.bootstrap.servers": target}
    lab |= {"source->target.enabled": "true", "source->target.topics": ".*", "source->target.emit.checkpoints.interval.seconds": 60}
    lab |= {"source->target.emit.heartbeats.enabled": "true", "heartbeats.topic.replication.factor": 1}
    mirror = site.start(site.command("milena", "connect-mirror-maker", site.properties("lab", lab)))
    until("the copy", lambda: site.values(target, "source.test-topic") == ["copied"] and site.end_offset(target, "source.heartbeats"))
    stop(mirror)
    unprefixed = [
        {"replication.policy.separator": "", "replication.policy.class": "io.strimzi.kafka.connect.mirror.IdentityReplicationPolicy"},
        {"source.cluster.alias": ""},
    ]
    for options in unprefixed:
        command = site.command("milena", "connect-mirror-maker", site.properties("unprefixed", {**lab, **options}))
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == 1 and "org.apache.kafka.connect.mirror.IdentityReplicationPolicy" in done.stderr, done.stderr


CHECKS = {check.__name__: check for check in (sink_configurations, mirror_configurations)}
