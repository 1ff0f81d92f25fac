"""Configurations of the kinds that Debezium's and Confluent's users publish. Each works unchanged, or is refused with its remedy."""

import json

from capture import Pipeline
from databases import PASSWORD, USER, MySql
from mysql_capture import ACCOUNT
from rig.servers import Site, stop, until
from sink_cases import CONFLUENT, wait_for_rows

Options = dict[str, object]
JSON, REGEX = "org.apache.kafka.connect.json.JsonConverter", "org.apache.kafka.connect.transforms.RegexRouter"
DEBEZIUM_SINK, UNWRAP = "io.debezium.connector.jdbc.JdbcSinkConnector", "io.debezium.transforms.ExtractNewRecordState"
HISTORY = {"schema.history.internal.kafka.bootstrap.servers": "unused", "schema.history.internal.kafka.topic": "history"}
TABLES = """
    CREATE TABLE parts_1 (id int PRIMARY KEY, made date, name varchar(9)); CREATE TABLE parts_2 LIKE parts_1;
    CREATE TABLE outbox (id char(4) PRIMARY KEY, aggregatetype varchar(9), aggregateid varchar(9), type varchar(9), payload json);
    INSERT INTO parts_1 VALUES (1, '2024-02-29', 'bolt'), (2, NULL, 'nut'); INSERT INTO parts_2 VALUES (1, NULL, 'gear');
"""
CHANGES = """DELETE FROM parts_1 WHERE id = 2;
    BEGIN; INSERT INTO outbox VALUES ('e1', 'Part', '7', 'Made', '{"n": 2}'); DELETE FROM outbox; COMMIT"""


def transform(alias: str, kind: str, **options: str) -> Options:
    """An underscore in an option's name stands for a dot."""
    return {f"transforms.{alias}.{name.replace('_', '.')}": value for name, value in {"type": kind, **options}.items()}


def check(site: Site) -> None:
    database = MySql(site)
    database.sql(f"{TABLES} GRANT RELOAD ON *.* TO {ACCOUNT}; CREATE TABLE target.parts_1_copy LIKE parts_1")
    pipeline, url = Pipeline(site, database), f"jdbc:mysql://127.0.0.1:{database.port}/target"
    source = database.login() | HISTORY | {"connector.class": "io.debezium.connector.mysql.MySqlConnector", "tasks.max": 1}
    source |= {"database.include.list": "source", "database.allowPublicKeyRetrieval": True}
    flat = source | {"database.server.id": 71, "time.precision.mode": "connect", "include.schema.changes": False, "transforms": "row"}
    flat |= {"database.server.name": "flat", "database.history.kafka.topic": "history"}
    flat |= transform("row", UNWRAP, drop_tombstones="false", delete_handling_mode="rewrite")
    outbox = source | {"database.server.id": 72, "topic.prefix": "app", "table.include.list": "source.outbox", "transforms": "box"}
    outbox |= {
        "tombstones.on.delete": False,
        "key.converter": "StringConverter",
        "value.converter": JSON,
        "value.converter.schemas.enable": False,
    }
    placed = {"table_fields_additional_placement": "type:header:eventType", "table_expand_json_payload": "true"}
    outbox |= transform("box", "io.debezium.transforms.outbox.EventRouter", **placed)
    shards = source | {"database.server.id": 73, "topic.prefix": "db", "table.include.list": "source.parts.*", "transforms": "one"}
    shards |= {"snapshot.mode": "when_needed", "snapshot.locking.mode": "none", "database.connectionTimeZone": "Asia/Kolkata"}
    shards |= transform(
        "one", "io.debezium.transforms.ByLogicalTableRouter", topic_regex=r"(.*)_\d", topic_replacement="$1", key_field_name="shard"
    )
    sink: Options = {"connection.url": url, "connection.password": PASSWORD, "insert.mode": "upsert", "delete.enabled": True}
    confluent = sink | {"connector.class": CONFLUENT, "connection.user": USER, "pk.mode": "record_key", "auto.create": False}
    confluent |= {"topics.regex": r"flat\.source\.parts_1", "table.name.format": "${topic}_copy", "fields.whitelist": "made,name"}
    confluent |= {"dialect.name": "MySqlDatabaseDialect", "transforms": "short"} | transform(
        "short", REGEX, regex=r".*\.(.*)", replacement="$1"
    )
    merged = sink | {"connector.class": DEBEZIUM_SINK, "connection.username": USER, "primary.key.mode": "record_key", "batch.size": 200}
    merged |= {"topics": "db.source.parts", "schema.evolution": "basic", "auto.create": True, "quote.identifiers": True}
    merged |= {"database.time_zone": "UTC", "hibernate.dialect": "org.hibernate.dialect.MySQLDialect", "transforms": "row"} | transform(
        "row", UNWRAP
    )
    refused: list[tuple[Options, str]] = [
        (flat, "it has replaced database.server.name"),
        (outbox | {"table.whitelist": "source.outbox"}, ".include.list"),
        (outbox | {"value.converter": "io.debezium.converters.BinaryDataConverter"}, "Use ByteArrayConverter"),
        (merged | {"use.time.zone": "America/Bogota"}, "times are written in UTC"),
        (merged | {"primary.key.mode": "none", "pk.mode": "record_key"}, "needs a primary.key.mode"),
    ]
    for options, remedy in refused:
        status, body = pipeline.rest.call("PUT", "/connectors/refused/config", options)
        assert status == 400 and remedy in body["message"], body
    for name, options in {"flat": flat | {"topic.prefix": "flat"}, "outbox": outbox, "shards": shards}.items():
        pipeline.put(name, options)
        until(f"the offset of {name}", lambda name=name: pipeline.rest.call("GET", f"/connectors/{name}/offsets")[1]["offsets"])  # type: ignore[misc]
    pipeline.put("confluent", confluent)
    pipeline.put("merged", merged)
    database.sql(CHANGES)
    wait_for_rows(pipeline, "SELECT * FROM parts_1_copy", ["1|2024-02-29|bolt"])
    wait_for_rows(
        pipeline, "SELECT id, shard, name FROM db_source_parts ORDER BY 2", ["1|db.source.parts_1|bolt", "1|db.source.parts_2|gear"]
    )
    until("the event", lambda: site.end_offset(pipeline.bootstrap, "outbox.event.Part"))
    shown = "--formatter-property print.key=true --formatter-property print.headers=true --partition 0 --offset earliest --max-messages 1"
    headers, key, value = site.tool(pipeline.bootstrap, f"consume --topic outbox.event.Part {shown}")[0].split("\t")
    assert headers.endswith("id:e1,eventType:Made") and (key, json.loads(value)) == ("7", {"n": 2}), (headers, key, value)
    stop(pipeline.worker)


CHECKS = {"mysql_configurations": check}
