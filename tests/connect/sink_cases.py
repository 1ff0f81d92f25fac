"""The checks of the SQL sink alone, on records that the check produces."""

import json
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from capture import Pipeline
from databases import PASSWORD, USER, Database, MariaDb, MySql, Postgres
from rig.servers import Site, stop, until

Column = tuple[dict[str, Any], object]
CONFLUENT = "io.confluent.connect.jdbc.JdbcSinkConnector"
TOLERANT = {"errors.tolerance": "all", "errors.deadletterqueue.topic.replication.factor": 1}


def struct(columns: Mapping[str, Column | int | str]) -> str:
    """A number stands for an int32 column, and text for a string column."""
    typed = {
        name: it if isinstance(it, tuple) else ({"type": "int32" if isinstance(it, int) else "string"}, it) for name, it in columns.items()
    }
    fields = [schema | {"field": name, "optional": True} for name, (schema, _) in typed.items()]
    return json.dumps({"schema": {"type": "struct", "fields": fields}, "payload": {name: value for name, (_, value) in typed.items()}})


def decimal(text: str) -> Column:
    schema = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    return schema, float(text)


def produce(pipeline: Pipeline, topic: str, rows: Sequence[Mapping[str, Column | int | str]]) -> None:
    """Each row's first column is its key. A row with no other column is sent as a tombstone."""
    lines = [f"{struct(dict([next(iter(row.items()))]))}\t{struct(row) if len(row) > 1 else 'null'}" for row in rows]
    properties = "".join(f" --reader-property {text}" for text in ("parse.key=true", "null.marker=null"))
    pipeline.site.tool(
        pipeline.bootstrap, f"produce --topic {topic}{properties} --command-property max.request.size=9000000", "\n".join(lines)
    )


def wait_for_rows(pipeline: Pipeline, query: str, expected: list[str]) -> None:
    found: list[str] = []

    def is_equal() -> bool:
        found[:] = pipeline.database.attempt(query, "target").stdout.replace("\t", "|").splitlines()
        return found == expected

    try:
        until(query, is_equal)
    except AssertionError as error:
        raise AssertionError(f"{error}: found {found[:10]}") from None


def dead_letters(pipeline: Pipeline, topic: str) -> list[int]:
    until(f"a record in {topic}", lambda: pipeline.site.end_offset(pipeline.bootstrap, topic))
    return [record["payload"]["id"] for record in pipeline.records(topic)]


def lose_creation_race(pipeline: Pipeline) -> None:
    """Another session creates the table, with fewer columns, after the sink has looked for it."""
    database = pipeline.database
    produce(pipeline, "orders", [{"id": number, "v": number, "extra": "x"} for number in (1, 2, 3)])
    environment = {"PGPASSWORD": PASSWORD}
    with subprocess.Popen(database.client("target"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as rival:
        assert rival.stdin and rival.stdout
        print("BEGIN; CREATE TABLE orders (id int PRIMARY KEY, v int); SELECT 1;", file=rival.stdin, flush=True)
        rival.stdout.readline()
        pipeline.sink("race", {"topics": "orders", "errors.tolerance": "all"})
        until("the sink to wait", lambda: database.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        rival.communicate("COMMIT;")
    wait_for_rows(pipeline, "SELECT * FROM orders ORDER BY 1", ["1|1|x", "2|2|x", "3|3|x"])


def race_tasks(pipeline: Pipeline) -> None:
    """Four tasks create the same tables and add the same columns."""
    topics = [f"race{number}" for number in range(3)]
    for topic in topics:
        pipeline.site.tool(pipeline.bootstrap, f"topics --create --topic {topic} --partitions 4")
    pipeline.sink("tasks", {"topics": ",".join(topics), "tasks.max": 4, "errors.tolerance": "all", "errors.restart.max.attempts": 0})
    pipeline.rest.wait_for_states("tasks", *["RUNNING"] * 5)
    for topic in topics:
        produce(pipeline, topic, [{"id": number, f"c{number % 3}": number} for number in range(24)])
    for topic in topics:
        wait_for_rows(pipeline, f"SELECT count(*), sum(coalesce(c0, c1, c2)) FROM {topic}", ["24|276"])


def fold_names(pipeline: Pipeline) -> None:
    tables = ("customers", '"Earlier"', '"Both"', "both_", '"Clash"', "clash")
    pipeline.database.sql("".join(f'CREATE TABLE {table} (id int PRIMARY KEY, "Name" text);' for table in tables), "target")
    pipeline.database.sql('ALTER TABLE both_ RENAME TO "both"', "target")
    for topic in ("Customers", "Earlier", "Both", "Fresh", "Quoted", "Clash"):
        produce(pipeline, topic, [{"id": 1, "Name": "n", "Added": "a"}])
    pipeline.sink("names", {"topics": "Customers,Earlier,Both,Fresh"})
    pipeline.sink("quoted", {"topics": "Quoted", "quote.identifiers": "true"})
    pipeline.sink("clash", {"topics": "Clash", "quote.identifiers": "false"})
    for query in ('"Name", added FROM customers', "name, added FROM fresh"):
        wait_for_rows(pipeline, f"SELECT {query}", ["n|a"])
    for table in ("Earlier", "Both", "Quoted"):
        wait_for_rows(pipeline, f'SELECT "Name", "Added" FROM "{table}"', ["n|a"])
    pipeline.wait_for_failure("clash", 'both "Clash" and "clash" exist')
    wait_for_rows(pipeline, """SELECT to_regclass('"Customers"'), to_regclass('earlier'), (SELECT count(*) FROM "both")""", ["||0"])


def convert_values(pipeline: Pipeline) -> None:
    columns = "id int PRIMARY KEY, whole bigint, pairs hstore, words text, bit smallint"
    pipeline.database.sql(f"CREATE EXTENSION hstore; CREATE SCHEMA app; CREATE TABLE app.kinds ({columns})", "target")
    text, yes = {"type": "string", "optional": True}, ({"type": "boolean"}, True)
    row: dict[str, Column] = {"pairs": ({"type": "map", "keys": text, "values": text}, {"a": "1", 'b"': None}), "words": yes, "bit": yes}
    row["nul"] = {"type": "string", "name": "io.debezium.data.Json"}, '{"a": "\\u0000"}'
    produce(pipeline, "kinds", [{"id": 1, "whole": decimal("12.00"), **row}, {"id": 2, "whole": decimal("12.50"), **row}])
    url = f"{pipeline.database.url()}&currentSchema=app,public&stringtype=unspecified&reWriteBatchedInserts=true"
    pipeline.sink("kinds", {"topics": "kinds", "connection.url": url, "errors.deadletterqueue.topic.name": "fractions", **TOLERANT})
    wait_for_rows(pipeline, "SELECT * FROM app.kinds", ['1|12|"a"=>"1", "b\\""=>NULL|true|1|{"a": "\\u0000"}'])
    assert dead_letters(pipeline, "fractions") == [2]


def defer_constraints(pipeline: Pipeline) -> None:
    """Only row 2 has no parent. The parents of 1 and 3 come later in the batch."""
    pipeline.database.sql("CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree DEFERRABLE INITIALLY DEFERRED)", "target")
    produce(pipeline, "tree", [{"id": child, "parent": parent} for child, parent in ((1, 3), (2, 9), (3, 4), (4, 4), (5, 1))])
    pipeline.sink("tree", {"topics": "tree"})
    pipeline.wait_for_failure("tree", "the record at offset 1 ")
    pipeline.sink("tree", {"topics": "tree", "errors.deadletterqueue.topic.name": "orphans", **TOLERANT})
    wait_for_rows(pipeline, "SELECT id FROM tree ORDER BY 1", ["1", "3", "4", "5"])
    assert dead_letters(pipeline, "orphans") == [2]


def keep_rows_that_refer_to_each_other(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE pairs (id int PRIMARY KEY, other int REFERENCES pairs DEFERRABLE INITIALLY DEFERRED)", "target")
    produce(pipeline, "pairs", [{"id": one, "other": other} for one, other in ((1, 3), (2, 9), (3, 1))])
    pipeline.sink("pairs", {"topics": "pairs", "errors.deadletterqueue.topic.name": "singles", **TOLERANT})
    wait_for_rows(pipeline, "SELECT id FROM pairs ORDER BY 1", ["1", "3"])
    assert dead_letters(pipeline, "singles") == [2]


def stop_only_the_partition_of_a_refused_row(pipeline: Pipeline) -> None:
    """The table has no key, so a repeated insert would show. The database refuses row 2, and the sink itself row 4."""
    pipeline.database.sql("CREATE TABLE checked (id int, n int CHECK (n > 0))", "target")
    produce(pipeline, "mixed", [{"id": 1, "n": 1}, {"id": 2, "n": -2}, {"id": 3, "n": 3}])
    pipeline.site.tool(pipeline.bootstrap, "produce --topic mixed", json.dumps({"schema": {"type": "int32"}, "payload": 4}))
    produce(pipeline, "mixed", [{"id": 5, "n": 5}])
    produce(pipeline, "clean", [{"id": 10, "n": 10}])
    sink = {"topics": "mixed,clean", "collection.name.format": "checked", "insert.mode": "insert", "primary.key.mode": "none"}
    sink |= {"delete.enabled": "false", "errors.restart.max.attempts": "-1"}
    pipeline.sink("checked", sink)
    pipeline.wait_for_failure("checked", "add mixed-0@1 to errors.skip.records")
    produce(pipeline, "clean", [{"id": 11, "n": 11}])
    wait_for_rows(pipeline, "SELECT id FROM checked ORDER BY 1", ["1", "10", "11"])
    pipeline.sink("checked", sink | {"errors.skip.records": "mixed-0@1,mixed-0@3"})
    wait_for_rows(pipeline, "SELECT id FROM checked ORDER BY 1", ["1", "3", "5", "10", "11"])


def skip_a_row_between_a_child_and_its_parent(pipeline: Pipeline) -> None:
    """Row 1 cannot be committed without row 3, so its offset must not be committed either."""
    pipeline.database.sql("CREATE TABLE kin (id int PRIMARY KEY, parent int REFERENCES kin DEFERRABLE INITIALLY DEFERRED)", "target")
    produce(pipeline, "kin", [{"id": child, "parent": parent} for child, parent in ((1, 3), (2, 9), (3, 3))])
    pipeline.sink("kin", {"topics": "kin"})
    pipeline.wait_for_failure("kin", "the record at offset 1 ")
    pipeline.sink("kin", {"topics": "kin", "errors.skip.records": "kin-0@1"})
    wait_for_rows(pipeline, "SELECT id FROM kin ORDER BY 1", ["1", "3"])


def keep_records_when_the_table_is_at_fault(pipeline: Pipeline) -> None:
    pipeline.database.sql(
        "CREATE TABLE counted (id int PRIMARY KEY, v int, n smallserial); SELECT setval('counted_n_seq', 32767)", "target"
    )
    produce(pipeline, "counted", [{"id": 1, "v": 1}])
    pipeline.sink("counted", {"topics": "counted", "errors.tolerance": "all", "errors.restart.max.attempts": -1})
    pipeline.wait_for_failure("counted", "reached maximum value")
    pipeline.database.sql("ALTER SEQUENCE counted_n_seq RESTART", "target")
    wait_for_rows(pipeline, "SELECT id FROM counted", ["1"])


def refuse_rows_that_mysql_cannot_hold(pipeline: Pipeline) -> None:
    """Text outside the column's character set, and a row beyond the packet limit. The binary key is not valid UTF-8."""
    database = pipeline.database
    columns = (
        "id int, k varbinary(2), text longtext CHARACTER SET latin1, parent int, PRIMARY KEY (id), FOREIGN KEY (parent) REFERENCES t (id)"
    )
    database.sql(f"CREATE TABLE t ({columns}); SET GLOBAL max_allowed_packet = 131072", "target")
    texts = {1: "größe", 2: "😀", 3: "x" * 200_000, 4: "last"}
    produce(pipeline, "t", [{"id": number, "k": ({"type": "bytes"}, "/wA="), "text": text, "parent": 9} for number, text in texts.items()])
    url = f"{database.url()}&sessionVariables=foreign_key_checks=0,sql_mode='STRICT_ALL_TABLES,ANSI_QUOTES'&serverTimezone=UTC"
    pipeline.sink("limits", {"topics": "t", "connection.url": url, "errors.deadletterqueue.topic.name": "unfit", **TOLERANT})
    wait_for_rows(pipeline, "SELECT id, hex(k), text FROM t ORDER BY 1", ["1|FF00|größe", "4|FF00|last"])
    until("both dead letters", lambda: dead_letters(pipeline, "unfit") == [2, 3])


def use_confluents_names(pipeline: Pipeline) -> None:
    database = pipeline.database
    micros: Column = {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}, 1_000_000
    produce(
        pipeline, "Users", [{"id": 1, "at": micros, "secret": "s"}, {"id": 2, "at": micros}, {"id": 1}, {"id": 3, "at": micros, "n": 1}]
    )
    produce(pipeline, "log", [{"id": 1, "v": "a"}, {"id": 1, "v": "b"}])
    login = {"connector.class": CONFLUENT, "connection.url": database.url(), "connection.user": USER, "connection.password": PASSWORD}
    users = login | {"topics": "Users", "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true", "batch.size": "9"}
    pipeline.put("users", users | {"fields.whitelist": "at,n", "auto.create": "true"})
    pipeline.wait_for_failure("users", "auto.evolve=true")
    pipeline.put("users", users | {"fields.whitelist": "at,n", "auto.evolve": "true"})
    wait_for_rows(pipeline, 'SELECT id, at, coalesce(n, 0) FROM "Users" ORDER BY 1', ["2|1000000|0", "3|1000000|1"])
    pipeline.put("log", login | {"topics": "log", "pk.mode": "kafka", "auto.create": "true", "table.name.format": "kafka_${topic}"})
    wait_for_rows(pipeline, "SELECT * FROM kafka_log ORDER BY 3", ["log|0|0|1|a", "log|0|1|1|b"])
    status, body = pipeline.rest.call("PUT", "/connectors/zone/config", users | {"db.timezone": "Seoul"})
    assert status == 400 and "the name of a time zone" in body["message"], body


def check_sink(site: Site, database: Database) -> None:
    pipeline = Pipeline(site, database)
    own = [lose_creation_race, fold_names, convert_values, defer_constraints, keep_records_when_the_table_is_at_fault]
    own += [keep_rows_that_refer_to_each_other, skip_a_row_between_a_child_and_its_parent]
    common = [race_tasks, use_confluents_names, stop_only_the_partition_of_a_refused_row]
    for case in [*common, *(own if isinstance(database, Postgres) else [refuse_rows_that_mysql_cannot_hold])]:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_sink": lambda site, kind=kind: check_sink(site, kind(site))  # type: ignore[misc]
    for kind in (Postgres, MariaDb, MySql)
}
