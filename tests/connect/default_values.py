"""With default options, capture and the sinks deliver the source's values, or a task stops and says why."""

import json
from collections.abc import Callable, Mapping

from altered_values import lake
from capture import Pipeline
from capture_changes import capture, rows
from databases import PASSWORD, USER, Database, MariaDb, MySql, Postgres, for_each
from rig.servers import Site, stop, until
from sink_cases import CONFLUENT, wait_for_rows

MASK = "column.mask.with.8.chars"
REWRITE = {"transforms": "row", "transforms.row.type": "ExtractNewRecordState", "transforms.row.delete.tombstone.handling.mode": "rewrite"}
UPSERT = {"insert.mode": "upsert", "primary.key.mode": "record_key"}


def sink(pipeline: Pipeline, name: str, topics: str, options: Mapping[str, object]) -> None:
    """A SQL sink that creates its tables, and otherwise has only `options`."""
    login = {"connection.url": pipeline.database.url(), "connection.password": PASSWORD}
    login["connection.user" if options.get("connector.class") == CONFLUENT else "connection.username"] = USER
    own = {"connector.class": "JdbcSinkConnector", "topics": topics, "schema.evolution": "basic", "table.name.format": "${source.table}"}
    pipeline.put(name, own | login | dict(options))


def topic(pipeline: Pipeline, name: str, table: str) -> str:
    return f"{name}.{pipeline.database.namespace}.{table}"


def wait_for_records(pipeline: Pipeline, name: str, count: int) -> None:
    until(f"{count} records in {name}", lambda: pipeline.site.end_offset(pipeline.bootstrap, name) >= count)


def trace(pipeline: Pipeline, name: str) -> str:
    return "".join(job.get("trace", "") for job in pipeline.rest.jobs(name))


def remove(pipeline: Pipeline, *names: str) -> None:
    for name in names:
        assert pipeline.rest.call("DELETE", f"/connectors/{name}")[0] == 204


def apply_events_by_their_operation(pipeline: Pipeline) -> None:
    database = pipeline.database
    for table in ("carts", "offers", "history"):
        database.sql(
            f"CREATE TABLE {table} (id int PRIMARY KEY, item varchar(9) DEFAULT 'none'); INSERT INTO {table} VALUES (1, 'a'), (2, 'b')"
        )
    database.sql("CREATE TABLE history (id int, item text)", "target")
    capture(pipeline, "shop", "carts|offers|history", {})
    wait_for_records(pipeline, topic(pipeline, "shop", "offers"), 2)
    sink(pipeline, "copy", ",".join(topic(pipeline, "shop", table) for table in ("carts", "offers")), {})
    sink(pipeline, "history", topic(pipeline, "shop", "history"), {})
    database.sql(
        "UPDATE carts SET item = NULL WHERE id = 1; DELETE FROM carts WHERE id = 2; TRUNCATE offers; INSERT INTO offers VALUES (9, 'z')"
    )
    database.sql("UPDATE history SET item = 'c' WHERE id = 1; DELETE FROM history WHERE id = 2")
    for table in ("carts", "offers"):
        pipeline.wait_for_copy(f"SELECT id, item FROM {table} ORDER BY 1")
    assert not (traces := trace(pipeline, "shop") + trace(pipeline, "copy")), traces

    pipeline.wait_for_failure("history", "set insert.mode=insert")
    wait_for_rows(pipeline, "SELECT * FROM history ORDER BY 2", ["1|a", "2|b"])
    sink(pipeline, "history", topic(pipeline, "shop", "history"), {"insert.mode": "insert"})
    wait_for_rows(pipeline, "SELECT * FROM history ORDER BY 2", ["1|a", "2|b", "1|c"])
    remove(pipeline, "shop", "copy", "history")


def fill_new_columns_or_stop(pipeline: Pipeline) -> None:
    """Capture states the earlier rows' value for a column that is added while it runs, or whose default would mislead."""
    database, query = pipeline.database, "SELECT * FROM plans ORDER BY 1"
    database.sql("CREATE TABLE plans (id int PRIMARY KEY, seats int DEFAULT 1); INSERT INTO plans VALUES (1, 1)")
    capture(pipeline, "grown", "plans", {})
    wait_for_records(pipeline, topic(pipeline, "grown", "plans"), 1)
    assert "milena.earlier.rows" not in str(pipeline.records(topic(pipeline, "grown", "plans")))
    sink(pipeline, "plans", topic(pipeline, "grown", "plans"), {})
    pipeline.wait_for_copy(query)
    database.sql("ALTER TABLE plans ADD tier varchar(9) DEFAULT 'free', ADD note text; INSERT INTO plans VALUES (2, 2, NULL, 'n')")
    pipeline.wait_for_copy(query)
    assert not trace(pipeline, "grown") + trace(pipeline, "plans")

    pipeline.rest.call("PUT", "/connectors/grown/stop")
    pipeline.rest.wait_for_states("grown", "STOPPED")
    added = "ALTER TABLE plans ADD days int DEFAULT 30"
    database.sql(f"{added}; INSERT INTO plans (id) VALUES (3)")
    pipeline.rest.call("PUT", "/connectors/grown/resume")
    pipeline.wait_for_failure("plans", "add the column yourself")
    database.sql(added, "target")
    pipeline.wait_for_copy(query)

    if isinstance(database, Postgres):
        pipeline.rest.call("PUT", "/connectors/grown/stop")
        pipeline.rest.wait_for_states("grown", "STOPPED")
        database.sql("""ALTER TABLE plans ADD changed int NOT NULL DEFAULT 1, ADD dropped text DEFAULT 'a';
            ALTER TABLE plans ALTER changed SET DEFAULT 2, ALTER dropped DROP DEFAULT; INSERT INTO plans (id) VALUES (4)""")
        pipeline.rest.call("PUT", "/connectors/grown/resume")
        pipeline.wait_for_copy(query)
    remove(pipeline, "grown", "plans")


def report_truncations_that_have_no_order(pipeline: Pipeline) -> None:
    database, tables = pipeline.database, {"wide": "--partitions 2", "compact": "--config cleanup.policy=compact"}
    for table, flags in tables.items():
        database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} VALUES (1)")
        pipeline.site.tool(pipeline.bootstrap, f"topics --create --topic {topic(pipeline, 'cut', table)} {flags}")
    capture(pipeline, "cut", "wide|compact", {})
    wait_for_records(pipeline, topic(pipeline, "cut", "wide"), 1)
    database.sql("TRUNCATE wide; TRUNCATE compact")
    for cause in ("wide has several partitions", "compact is compacted"):
        pipeline.wait_for_failure("cut", cause)
    until("the stored state", lambda: str(pipeline.rest.call("GET", "/connectors/cut/offsets")[1]).count("it was truncated") == 2)
    capture(pipeline, "cut", "wide|compact", {"outdated.dismissed": "1:.*wide"})
    until("the dismissal", lambda: "compacted" in trace(pipeline, "cut") and "several" not in trace(pipeline, "cut"))
    assert [pipeline.site.end_offset(pipeline.bootstrap, topic(pipeline, "cut", table)) for table in tables] == [1, 1]

    # Repairs need truncations, so they do not begin, and no change is held back for them.
    capture(pipeline, "cut", "wide|compact", {"faithful.copy": "true"})
    pipeline.wait_for_failure("cut", "to send every change without repairs")
    database.sql("INSERT INTO compact VALUES (2)")
    capture(pipeline, "cut", "wide|compact", {})
    until("the next change", lambda: {"id": 2} in rows(pipeline, "cut", "compact"))
    remove(pipeline, "cut")


def hide_columns_or_fail(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql(
        "CREATE TABLE people (email varchar(40) PRIMARY KEY, phone bigint); INSERT INTO people VALUES ('user@example.org', 5550100)"
    )
    people = f"{database.namespace}.people"
    for option, column, cause in (
        (MASK, "phone", "is not text"),
        (MASK, "email", "the record key would have it"),
        ("column.exclude.list", "phnoe", "phone does"),
        ("column.exclude.list", "email", "the record key would have it"),
    ):
        capture(pipeline, "hidden", "people", {option: f"{people}.{column}"})
        pipeline.wait_for_failure("hidden", cause)
    assert not pipeline.site.end_offset(pipeline.bootstrap, f"hidden.{people}")
    if not isinstance(database, Postgres):
        config = pipeline.rest.call("GET", "/connectors/hidden/config")[1] | {"include.query": "true"}
        status, refusal = pipeline.rest.call("PUT", "/connectors/hidden/config", config)
        assert status == 400 and "a statement would show their values" in str(refusal), refusal
    capture(pipeline, "hidden", "people", {MASK: f"{people}.email", "message.key.columns": f"{people}:"})
    until("the masked row", lambda: rows(pipeline, "hidden", "people") == [{"email": "********", "phone": 5550100}])
    assert "example" not in str(pipeline.site.tool(pipeline.bootstrap, f"consume hidden.{people} --from-beginning --to-end -f %k"))
    remove(pipeline, "hidden")


def stop_when_a_hidden_column_is_renamed(pipeline: Pipeline) -> None:
    database, space = pipeline.database, pipeline.database.namespace
    database.sql("CREATE TABLE staff (id int PRIMARY KEY, ssn varchar(9)); INSERT INTO staff VALUES (1, 'secret')")

    def hide(*columns: str) -> None:
        capture(pipeline, "renamed", "staff.*", {"column.exclude.list": ",".join(columns)})

    hide(f"app.{space}.staff.ssn")
    pipeline.wait_for_failure("renamed", "staff.ssn does")
    hide(f"{space}.staff.ssn")
    wait_for_records(pipeline, topic(pipeline, "renamed", "staff"), 1)
    database.sql("ALTER TABLE staff RENAME COLUMN ssn TO tax_id; INSERT INTO staff VALUES (2, 'secret')")
    pipeline.wait_for_failure("renamed", "the new column tax_id may be the same one")
    hide(f"{space}.staff.ssn", f"{space}.staff.tax_id")
    wait_for_records(pipeline, topic(pipeline, "renamed", "staff"), 2)
    database.sql("ALTER TABLE staff RENAME TO staff_old; INSERT INTO staff_old VALUES (3, 'secret')")
    until(
        "the failure", lambda: any(job["state"] == "FAILED" and "under a new name" in job["trace"] for job in pipeline.rest.jobs("renamed"))
    )
    hide(f"{space}.staff.*[.](ssn|tax_id)")
    wait_for_records(pipeline, topic(pipeline, "renamed", "staff_old"), 1)
    assert "secret" not in str(pipeline.site.tool(pipeline.bootstrap, "consume --include renamed.* --from-beginning --to-end"))
    remove(pipeline, "renamed")


def stop_when_a_field_that_a_transform_or_a_sink_hides_is_renamed(pipeline: Pipeline) -> None:
    """The rename happens while no task runs, so only the stored fields reveal it. `excluded` is also a name in PostgreSQL's upsert."""
    database, plain = pipeline.database, topic(pipeline, "plain", "clients")
    database.sql("CREATE TABLE clients (id int PRIMARY KEY, ssn varchar(9)); INSERT INTO clients VALUES (1, 'secret')")
    flat = {"transforms": "row,t", "transforms.row.type": "ExtractNewRecordState"}

    def hide(fields: str) -> None:
        capture(pipeline, "masked", "clients", flat | {"transforms.t.type": "MaskField$Value", "transforms.t.fields": fields})
        replace = {"transforms.t.type": "ReplaceField$Value", "transforms.t.exclude": fields}
        sink(pipeline, "replaced", plain, flat | UPSERT | replace | {"table.name.format": "replaced"})
        sink(pipeline, "excluded", plain, {"field.exclude.list": fields, "table.name.format": "excluded"})

    def wait_for(count: int) -> None:
        wait_for_records(pipeline, topic(pipeline, "masked", "clients"), count)
        for table in ("replaced", "excluded"):
            wait_for_rows(pipeline, f"SELECT * FROM {table} ORDER BY 1", [str(row + 1) for row in range(count)])

    names = ("masked", "replaced", "excluded")
    capture(pipeline, "plain", "clients", {})
    wait_for_records(pipeline, plain, 1)
    hide("ssn")
    wait_for(1)
    for name in names:
        pipeline.rest.call("PUT", f"/connectors/{name}/stop")
        pipeline.rest.wait_for_states(name, "STOPPED")
    database.sql("ALTER TABLE clients RENAME COLUMN ssn TO tax_id; INSERT INTO clients VALUES (2, 'secret')")
    for name in names:
        pipeline.rest.call("PUT", f"/connectors/{name}/resume")
        pipeline.wait_for_failure(name, 'the new field "tax_id" may be the same one')
    hide("ssn,tax_id")
    wait_for(2)
    assert "secret" not in str(pipeline.records(topic(pipeline, "masked", "clients")))
    remove(pipeline, "plain", *names)


def hide_nested_fields_or_fail(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE wallets (id int PRIMARY KEY, pan varchar(9)); INSERT INTO wallets VALUES (1, 'secret')")
    for kind, option, field in (("MaskField", "fields", "pan"), ("ReplaceField", "exclude", "after.pan")):
        capture(pipeline, "nested", "wallets", {"transforms": "t", "transforms.t.type": f"{kind}$Value", f"transforms.t.{option}": field})
        pipeline.wait_for_failure("nested", f"{field} is a nested field")
    filtered = {"transforms": "t", "transforms.t.type": "Filter", "transforms.t.predicate": "p", "predicates": "p"}
    capture(pipeline, "nested", "wallets", filtered | {"predicates.p.type": "RecordMatches", "predicates.p.condition": "value.pan exists"})
    pipeline.wait_for_failure("nested", "write after.pan in the condition")
    assert not pipeline.site.end_offset(pipeline.bootstrap, topic(pipeline, "nested", "wallets"))
    remove(pipeline, "nested")


def mask_partitions(pipeline: Pipeline) -> None:
    pipeline.database.sql("""CREATE TABLE visits (id int PRIMARY KEY, note text, ip text) PARTITION BY LIST (id);
        CREATE TABLE visits_a PARTITION OF visits FOR VALUES IN (1); INSERT INTO visits VALUES (1, 'secret', 'secret')""")
    for name, captured, named in (("leaves", "visits_a", "visits"), ("root", "visits", "visits_a")):
        capture(pipeline, name, captured, {MASK: f"public.{named}.note", "column.exclude.list": f"public.{named}.ip"})
        assert until("the row", lambda: rows(pipeline, name, captured)) == [{"id": 1, "note": "********"}]  # noqa: B023
        remove(pipeline, name)


def keep_what_the_log_lacks(pipeline: Pipeline) -> None:
    database, pages = pipeline.database, "wiki.public.pages"
    database.sql("""CREATE TABLE pages (id int PRIMARY KEY, views int NOT NULL, body text);
        INSERT INTO pages SELECT 1, 5, string_agg(md5(g::text), '') FROM generate_series(1, 300) g; INSERT INTO pages VALUES (2, 7, 'b')""")
    database.sql('CREATE TABLE confluent (id int PRIMARY KEY, views int NOT NULL, body text, "__deleted" text)', "target")
    capture(pipeline, "wiki", "pages", {})
    wait_for_records(pipeline, pages, 2)
    database.sql("DELETE FROM pages WHERE id = 2; UPDATE pages SET views = 6")
    sink(pipeline, "soft", pages, REWRITE | UPSERT | {"table.name.format": "soft"})
    own = {"connector.class": CONFLUENT, "table.name.format": "confluent", "insert.mode": "upsert"}
    sink(pipeline, "confluent", pages, REWRITE | own | {"pk.mode": "record_key"})
    for table in ("soft", "confluent"):
        wait_for_rows(pipeline, f'SELECT id, views, length(body), "__deleted" FROM {table} ORDER BY 1', ["1|6|9600|false", "2|7|1|true"])
    pipeline.put("objects", lake(pipeline, pages) | REWRITE)
    pipeline.wait_for_failure("objects", "adding body to inexact.fields")
    written = [json.loads(path.read_text()) for path in sorted((pipeline.site.directory / "lake").rglob("*.json"))]
    assert written[2:] == [{"id": 2, "views": None, "body": None, "__deleted": "true"}], written[2:]
    remove(pipeline, "wiki", "soft", "confluent", "objects")


def send_true_values_and_keys(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("""CREATE TYPE address AS (street text, zip text);
        CREATE TABLE shops (id int PRIMARY KEY, at address, opens timetz, bits varbit, twice int GENERATED ALWAYS AS (id * 2) STORED);
        INSERT INTO shops VALUES (1, ('a', 'b'), '08:00+02', '001');
        CREATE TABLE members (login text NOT NULL, left_in int); CREATE UNIQUE INDEX ON members (login) WHERE left_in IS NULL;
        ALTER TABLE members REPLICA IDENTITY FULL; INSERT INTO members VALUES ('a', 2020), ('a', NULL);
        CREATE TABLE terms (id int PRIMARY KEY, length interval)""")
    options: dict[str, object] = {"interval.handling.mode": "numeric"}
    capture(pipeline, "true", "shops|members|terms", options)
    assert until("the row", lambda: rows(pipeline, "true", "shops")) == [{"id": 1, "at": "(a,b)", "opens": "08:00:00+02:00", "bits": "001"}]
    sink(pipeline, "members", "true.public.members", {})
    pipeline.wait_for_copy("SELECT * FROM members ORDER BY 2")
    database.sql("INSERT INTO terms VALUES (1, '2 days'), (2, '1 month')")
    pipeline.wait_for_failure("true", "adding length to inexact.fields")
    capture(pipeline, "true", "shops|members|terms", options | {"inexact.fields": "true.public.terms:length"})
    until("the accepted value", lambda: len(rows(pipeline, "true", "terms")) >= 2)
    remove(pipeline, "true", "members")


def keep_early_years_and_zero_dates(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("""SET sql_mode = ''; CREATE TABLE bills (id int PRIMARY KEY, due date NOT NULL DEFAULT '2030-01-01');
        INSERT INTO bills VALUES (1, '0001-01-01'), (2, '0000-00-00')""")
    capture(pipeline, "dates", "bills", {})
    pipeline.wait_for_failure("dates", "adding due to inexact.fields")
    assert {"id": 2, "due": None} not in rows(pipeline, "dates", "bills")
    database.sql("UPDATE bills SET due = '1970-01-02' WHERE id = 2")
    sink(pipeline, "bills", "dates.source.bills", {})
    wait_for_rows(pipeline, "SELECT * FROM bills ORDER BY 1", ["1|0001-01-01", "2|1970-01-02"])
    database.sql("SET sql_mode = ''; INSERT INTO bills VALUES (3, '0000-00-00'), (4, '1985-06-00')")
    pipeline.wait_for_failure("dates", "to skip.changes")
    capture(pipeline, "dates", "bills", {"inexact.fields": "due"})
    wait_for_rows(pipeline, "SELECT * FROM bills WHERE id > 2 ORDER BY 1", ["3|NULL", "4|NULL"])
    remove(pipeline, "dates", "bills")


def keep_doubles_in_json(pipeline: Pipeline) -> None:
    """MySQL's JSON parser misreads the usual spelling of the first two."""
    doubles = ["95.39393939393939e0", "-122.41941550000001e0", *(f"{number}e0 / 7" for number in range(1, 30))]
    pipeline.database.sql("CREATE TABLE places (id int PRIMARY KEY, at json)")
    pipeline.database.sql(f"INSERT INTO places VALUES (1, JSON_ARRAY({', '.join(doubles)}))")
    capture(pipeline, "places", "places", {})
    sink(pipeline, "places_sink", topic(pipeline, "places", "places"), {})
    pipeline.wait_for_copy("SELECT * FROM places")
    remove(pipeline, "places", "places_sink")


def stop_before_a_key_changes(pipeline: Pipeline) -> None:
    """An offset of an earlier release lacks the member `keys`."""
    database, rest = pipeline.database, pipeline.rest
    database.sql("CREATE TABLE eras (began date PRIMARY KEY); INSERT INTO eras VALUES ('2020-01-01')")
    capture(pipeline, "eras", "eras", {})

    def resume_as_upgraded(count: int, statement: str) -> None:
        wait_for_records(pipeline, "eras.source.eras", count)
        rest.call("PUT", "/connectors/eras/stop")
        rest.wait_for_states("eras", "STOPPED")
        stored = rest.call("GET", "/connectors/eras/offsets")[1]
        del stored["offsets"][0]["offset"]["keys"]
        assert rest.call("PATCH", "/connectors/eras/offsets", stored)[0] == 200
        database.sql(statement)
        rest.call("PUT", "/connectors/eras/resume")

    resume_as_upgraded(1, "INSERT INTO eras VALUES ('0100-01-01')")
    resume_as_upgraded(2, "INSERT INTO eras VALUES ('0099-01-01')")
    pipeline.wait_for_failure("eras", "add source.eras:began to message.key.columns")
    capture(pipeline, "eras", "eras", {"message.key.columns": "source.eras:began"})
    wait_for_records(pipeline, "eras.source.eras", 3)
    remove(pipeline, "eras")


def report_cascades(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("""CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1);
        CREATE TABLE cards (id int PRIMARY KEY, owner int,
        FOREIGN KEY (owner) REFERENCES users (id) ON DELETE CASCADE); INSERT INTO cards VALUES (1, 1)""")
    capture(pipeline, "club", "users|cards", {})
    wait_for_records(pipeline, "club.source.users", 1)
    assert not trace(pipeline, "club")
    database.sql("DELETE FROM users")
    pipeline.wait_for_failure("club", "out of date: source.cards")
    remove(pipeline, "club")


def begin_repairs_in_place(pipeline: Pipeline) -> None:
    """The topic and the table keep their names, and readers never see the table empty. A table that the sink has not written stays."""
    database, name = pipeline.database, topic(pipeline, "kept", "pr_ces")
    database.sql('CREATE TABLE "pr$ces" (id int PRIMARY KEY, amount int); INSERT INTO "pr$ces" VALUES (1, 10), (2, 20)')
    capture(pipeline, "kept", "pr.ces", {"skipped.operations": "d"})
    wait_for_records(pipeline, name, 2)
    sink(pipeline, "kept_sink", name, {"faithful.copy": "true", "table.name.format": "prices"})
    wait_for_rows(pipeline, "SELECT id, amount FROM prices ORDER BY 1", ["1|10", "2|20"])
    database.sql(
        "ALTER TABLE prices ADD own int; UPDATE prices SET own = 7; CREATE TABLE other (id int); INSERT INTO other VALUES (5)", "target"
    )
    latest = {"faithful.copy": "true", "table.name.format": "other", "consumer.override.auto.offset.reset": "latest"}
    sink(pipeline, "other", name, latest)
    until("the position of the other sink", lambda: pipeline.rest.call("GET", "/connectors/other/offsets")[1].get("offsets"))
    database.sql('DELETE FROM "pr$ces" WHERE id = 2')
    # A stored configuration may still have an option that no longer exists.
    capture(
        pipeline, "kept", "pr.ces", {"faithful.copy": "true", "repair.delay.ms": 0, "skipped.operations": "none", "repair.enabled": "false"}
    )
    wait_for_rows(pipeline, "SELECT * FROM prices ORDER BY 1", ["1|10|7"])
    pipeline.wait_for_failure("other", "has rows that the copy would replace")
    assert database.sql("SELECT id FROM other", "target") == ["5"]
    remove(pipeline, "kept", "kept_sink", "other")


def defaults(site: Site, database: Database) -> None:
    pipeline = Pipeline(site, database, exactly_once=False)
    own: list[Callable[[Pipeline], None]] = [
        keep_early_years_and_zero_dates, keep_doubles_in_json, stop_before_a_key_changes, report_cascades
    ]
    if isinstance(database, Postgres):
        own = [hide_nested_fields_or_fail, mask_partitions, keep_what_the_log_lacks, send_true_values_and_keys]
        own.append(stop_when_a_field_that_a_transform_or_a_sink_hides_is_renamed)
    else:
        database.sql(f"GRANT RELOAD ON *.* TO {USER}@'127.0.0.1'")
    for case in (
        apply_events_by_their_operation,
        fill_new_columns_or_stop,
        report_truncations_that_have_no_order,
        hide_columns_or_fail,
        stop_when_a_hidden_column_is_renamed,
        begin_repairs_in_place,
        *own,
    ):
        case(pipeline)
        if isinstance(database, Postgres):
            database.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS = for_each(defaults, Postgres, MariaDb, MySql)
