"""The transforms, converters and sinks whose output is recorded. A release is recorded with those that it accepts."""

import base64
import json

# A case is a chain of transforms, each as its class and its options, separated by semicolons.
UNWRAP, OUTBOX, ROUTER = "ExtractNewRecordState", "EventRouter", "ByLogicalTableRouter"
NULLS = "replace.null.with.default=false"

# They get change events.
EVENT_CASES = [
    [UNWRAP],
    *([f"{UNWRAP};delete.tombstone.handling.mode={mode}"] for mode in ("drop", "tombstone", "rewrite", "rewrite-with-tombstone")),
    [f"{UNWRAP};delete.tombstone.handling.mode=delete-to-tombstone"],
    *([f"{UNWRAP};delete.handling.mode={mode}"] for mode in ("drop", "none", "rewrite")),
    *([f"{UNWRAP};drop.tombstones={flag}"] for flag in ("true", "false")),
    *([f"{UNWRAP};delete.handling.mode={mode};drop.tombstones=false"] for mode in ("drop", "none", "rewrite")),
    [f"{UNWRAP};delete.tombstone.handling.mode=rewrite;{NULLS}"],
    [f"{UNWRAP};add.fields=op,table,source.schema:namespace"],
    [f"{UNWRAP};add.fields=op,db;add.fields.prefix=meta_;delete.tombstone.handling.mode=rewrite"],
    [f"{UNWRAP};add.fields=absent"],
    [f"{UNWRAP};add.headers=op,table"],
    [f"{UNWRAP};add.headers=op;add.headers.prefix=h_"],
    [f"{UNWRAP};route.by.field=aggregatetype"],
    [OUTBOX],
    [f"{OUTBOX};table.field.event.id=n;table.field.event.key=id;table.field.event.payload=name;table.field.event.timestamp=at"],
    [f"{OUTBOX};table.fields.additional.placement=name:header:who,day:envelope;table.field.event.schema.version=id"],
    [f"{OUTBOX};table.fields.additional.placement=absent:header;table.field.additional.missing=ignore;table.op.invalid.behavior=error"],
    [f"{OUTBOX};table.expand.json.payload=true;field.name.adjustment.mode=avro"],
    [
        f"{OUTBOX};table.expand.json.payload=true;table.json.payload.null.behavior=optional_bytes"
        ";table.json.payload.empty.array.behavior=optional_string"
    ],
    [
        f"{OUTBOX};route.by.field=aggregatetype;route.topic.regex=(?<kind>.*);route.topic.replacement=routed.${{kind}}"
        ";route.tombstone.on.empty.payload=true"
    ],
]

# They get rows: with schemas in a source, and without in a sink.
ROW_CASES = [
    ["Cast$Value;spec=n:int8,amount:float64,flag:int32,id:string,at:int64,name:boolean"],
    ["Cast$Value;spec=n:int32,amount:string,id:float32,ratio:int16,day:string"],
    [f"Cast$Value;spec=name:string;{NULLS}"],
    ["ExtractField$Value;field=n", "Cast$Value;spec=float32"],
    ["Cast$Key;spec=id:int64"],
    ["ExtractField$Value;field=name"],
    [f"ExtractField$Value;field=name;{NULLS}"],
    ["ExtractField$Key;field=id"],
    ["HoistField$Value;field=row", "ExtractField$Value;field=row.amount;field.syntax.version=V2"],
    ["HoistField$Key;field=key", "Flatten$Key"],
    ["HoistField$Value;field=row", "Flatten$Value;delimiter=_"],
    ["HeaderFrom$Value;fields=name,amount,day,flag;headers=a,b,c,d;operation=move"],
    [f"HeaderFrom$Value;fields=name;headers=a;operation=copy;{NULLS}"],
    ["HeaderFrom$Key;fields=id;headers=a;operation=copy"],
    ["InsertField$Value;topic.field=topic!;partition.field=partition;static.field=origin;static.value=shop"],
    [f"InsertField$Key;static.field=origin!;static.value=shop;{NULLS}"],
    [f"InsertField$Value;topic.field=topic;{NULLS}"],
    ["MaskField$Value;fields=name,n,flag,amount,day,ratio"],
    [f"MaskField$Value;fields=aggregateid,n;replacement=7;{NULLS}"],
    ["MaskField$Key;fields=id"],
    ["ReplaceField$Value;include=id,name;renames=name:who"],
    [f"ReplaceField$Value;exclude=payload,at;{NULLS}"],
    ["ReplaceField$Key;renames=id:key"],
    ["SetSchemaMetadata$Value;schema.name=shop.Row;schema.version=3"],
    [f"SetSchemaMetadata$Key;schema.name=shop.Key;{NULLS}"],
    *([f"TimestampConverter$Value;field=at;target.type={kind}"] for kind in ("Date", "Time", "Timestamp")),
    *([f"TimestampConverter$Value;field=n;target.type=Timestamp;unix.precision={it}seconds"] for it in ("", "micro", "nano")),
    ["TimestampConverter$Value;field=at;target.type=string;format=yyyy-MM-dd'T'HH:mm:ss.SSSZ"],
    [f"TimestampConverter$Value;field=at;target.type=string;format=EEE, d MMM yy h a;{NULLS}"],
    ["TimestampConverter$Value;field=written;target.type=unix;format=yyyy-MM-dd"],
    ["TimestampConverter$Value;field=written;target.type=Date;format=yyyy-MM-dd HH:mm"],
    ["ExtractField$Key;field=id", "Cast$Key;spec=int64", "TimestampConverter$Key;target.type=Timestamp"],
    ["ValueToKey;fields=name,n"],
    [f"ValueToKey;fields=name;{NULLS}"],
    ["InsertHeader;header=a;value.literal=1.50", "InsertHeader;header=b;value.literal=text", "DropHeaders;headers=b"],
    ["RegexRouter;regex=(.*)[.](?<last>.*);replacement=$1-${last}-routed"],
    ["Filter"],
    [f"{ROUTER};topic.regex=(.*);topic.replacement=$1-all;schema.name.adjustment.mode=avro"],
    [f"{ROUTER};topic.regex=(.*);topic.replacement=$1-all;key.enforce.uniqueness=false"],
    [f"{ROUTER};topic.regex=(.*);topic.replacement=$1-all;key.field.name=shard;key.field.regex=.*_(.*);key.field.replacement=$1"],
]

# They read a record's offset or time, which are fixed only in a sink.
SINK_CASES = [
    ["InsertField$Value;offset.field=offset;timestamp.field=timestamp;partition.field=partition!"],
    ["TimestampRouter", "InsertField$Value;topic.field=topic"],
    ["TimestampRouter;topic.format=${timestamp}.${topic};timestamp.format=yyyy-DDD-HH", "InsertField$Value;topic.field=topic"],
]

# The options of each converter of a source. Its records are rows.
CONVERTERS = [
    "JsonConverter;decimal.format=NUMERIC",
    f"JsonConverter;schemas.enable=false;{NULLS}",
    "StringConverter",
    "AvroConverter",
    "AvroConverter;connect.meta.data=false;ignore.default.for.nullables=true",
    "ProtobufConverter",
    "JsonSchemaConverter",
    "JsonSchemaConverter;decimal.format=BASE64;object.additional.properties=false",
]

# The statistics of Parquet's decimals were wrong and have been corrected, so those objects are compared by their schema and rows.
DECIMAL_DIRECTORY = "decimals"
WITHOUT_DECIMAL = "transforms=t;transforms.t.type=ReplaceField$Value;transforms.t.exclude=price"
# Only a consumed header can be a list.
DROP_FIELDS = f"topics=in.event;transforms=t;transforms.t.type={UNWRAP};transforms.t.drop.fields.header.name=drop"
HEADER = 'drop=["id","name"]'

OBJECT_SINKS = [
    "",
    "s3.compression.type=gzip;behavior.on.null.values=write",
    "json.decimal.format=NUMERIC;topics.dir=other;file.delim=-;filename.offset.zero.pad.width=3",
    "value.converter=StringConverter",
    "partitioner.class=DailyPartitioner;partition.field.name=Country",
    "partitioner.class=HourlyPartitioner;timestamp.extractor=RecordField;timestamp.field=at",
    "partitioner.class=TimeBasedPartitioner;path.format='dt'=YYYY-MM-dd/HH;partition.duration.ms=7200000",
    "partitioner.class=DailyPartitioner;timezone=Asia/Kolkata",
    "partitioner.class=FieldPartitioner;partition.field.name=Country,paid",
    "store.dialect=original;partitioner.class=FieldPartitioner;partition.field.name=Country",
    "format.class=ByteArrayFormat;value.converter=ByteArrayConverter",
    "format.class=ByteArrayFormat;value.converter=ByteArrayConverter;format.bytearray.separator=|;format.bytearray.extension=.txt",
    *(f"format.class=AvroFormat;avro.codec={codec}" for codec in ("null", "deflate", "snappy")),
    "format.class=AvroFormat;connect.meta.data=false",
    *(f"format.class=ParquetFormat;parquet.codec={codec};{WITHOUT_DECIMAL}" for codec in ("none", "snappy", "gzip", "zstd")),
    f"format.class=ParquetFormat;topics.dir={DECIMAL_DIRECTORY}",
    DROP_FIELDS,
    f"{DROP_FIELDS};transforms.t.drop.fields.from.key=true;transforms.t.drop.fields.keep.schema.compatible=false",
]

SQL_SINKS = [
    "connector.class=JdbcSinkConnector;schema.evolution=basic;collection.name.format=Inserted",
    "connector.class=JdbcSinkConnector;schema.evolution=basic;insert.mode=upsert;primary.key.mode=record_key;delete.enabled=true"
    ";collection.name.format=Upserted",
    "connector.class=io.confluent.connect.jdbc.JdbcSinkConnector;auto.create=true;pk.mode=kafka;fields.whitelist=id,Country,price,at"
    ";table.name.format=Confluent",
]

COLUMNS = """id int PRIMARY KEY, name text DEFAULT 'anon', amount numeric(10,2), at timestamp(3), day date, flag boolean, n bigint,
    ratio float8, written text, aggregatetype text, aggregateid text, payload text"""
# `{table}` is the name of a case.
CHANGES = """
    INSERT INTO {table} VALUES
        (1, 'true', -12.34, '2024-02-29 13:02:03.456', '1969-12-31', true, 4294967301, 1.9, '2024-02-29 10:00', '{table}', 'é',
            '{{"a b": 1.5, "none": null, "empty": [], "items": [{{"n": 1}}]}}'),
        (2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '1500-03-01', '{table}', '', NULL);
    UPDATE {table} SET n = -1500 WHERE id = 1; DELETE FROM {table} WHERE id = 2;
"""

PLAIN_ROWS = [
    {"id": 1, "name": "true", "amount": -12.34, "at": 1709211723456, "day": "x", "flag": True, "n": 4294967301, "ratio": 1.9},
    {"id": 2, "name": None, "written": "2024-02-29 10:00", "aggregateid": "é", "n": -1500, "nested": {"list": [1, {"b": None}]}},
    {"id": 3, "written": "1500-03-01"},
]


def change_event() -> tuple[str, str]:
    key = {"field": "id", "type": "int32"}
    row = {
        "type": "struct",
        "optional": True,
        "fields": [key, *({"field": name, "type": "string", "optional": True} for name in ("name", "kept"))],
    }
    source = {"field": "source", "type": "struct", "fields": [{"field": "table", "type": "string"}]}
    fields = [row | {"field": "before"}, row | {"field": "after"}, source, {"field": "op", "type": "string"}]
    payload = {"after": {"id": 1, "name": "a", "kept": "b"}, "source": {"table": "t"}, "op": "c"}
    value = {"schema": {"type": "struct", "name": "db.t.Envelope", "fields": fields}, "payload": payload}
    return json.dumps({"schema": {"type": "struct", "fields": [key]}, "payload": {"id": 1}}), json.dumps(value)


def typed_rows() -> list[tuple[str, str | None]]:
    """The keys and values for the sinks. The last one is a tombstone."""
    kafka, debezium = "org.apache.kafka.connect.data", "io.debezium"
    point = [{"field": "x", "type": "double"}, {"field": "y", "type": "double"}]
    point += [{"field": "wkb", "type": "bytes", "optional": True}, {"field": "srid", "type": "int32", "optional": True}]
    columns: dict[str, tuple[dict[str, object], object]] = {
        "Country": ({"type": "string"}, "G/B é"),
        "price": ({"type": "bytes", "name": f"{kafka}.Decimal", "parameters": {"scale": "2"}}, "BNI="),
        "paid": ({"type": "boolean"}, True),
        "at": ({"type": "int64", "name": f"{kafka}.Timestamp"}, 1709247723456),
        "day": ({"type": "int32", "name": f"{kafka}.Date"}, -1),
        "since": ({"type": "int64", "name": f"{debezium}.time.MicroTime"}, 1_000_001),
        "ratio": ({"type": "float"}, 0.1),
        "raw": ({"type": "bytes"}, base64.b64encode(b"\0\xff").decode()),
        "doc": ({"type": "string", "name": f"{debezium}.data.Json"}, '{"b":1,  "a":2}'),
        "bits": ({"type": "bytes", "name": f"{debezium}.data.Bits", "parameters": {"length": "2147483647"}}, "BQ=="),
        "place": ({"type": "struct", "name": f"{debezium}.data.geometry.Point", "fields": point}, {"x": 1.5, "y": 2}),
        "tags": ({"type": "array", "items": {"type": "string", "optional": True}}, ["a", None]),
        "counts": ({"type": "map", "keys": {"type": "string"}, "values": {"type": "int32"}}, {"a": 1}),
        "note": ({"type": "string", "default": "none"}, "x"),
    }
    key = [{"field": "id", "type": "int32"}]
    fields = key + [schema | {"field": name, "optional": True} for name, (schema, _) in columns.items()]

    def envelope(fields: list[dict[str, object]] | list[dict[str, str]], payload: object) -> str:
        return json.dumps({"schema": {"type": "struct", "name": "shop.Row", "fields": fields}, "payload": payload})

    values = [{name: value for name, (_, value) in columns.items()}, dict.fromkeys(columns), {"price": "+y4=", "paid": False}]
    rows = [(envelope(key, {"id": id}), envelope(fields, {"id": id} | value)) for id, value in enumerate(values)]
    return [*rows, (rows[-1][0], None)]
