"""Capture reports each change that the log lacks."""

import re
from collections.abc import Callable, Iterable

from capture import Pipeline
from capture_changes import Postgres18, capture, rows, run
from databases import USER, MariaDb, MySql, Postgres
from rig.servers import Site, until


def wait_for_warnings(pipeline: Pipeline, patterns: Iterable[str]) -> None:
    for pattern in patterns:
        until(f"the warning {pattern}", lambda pattern=pattern: re.search(f"WARN.*{pattern}", pipeline.log()))  # type: ignore[misc]


def wait_for_rows(pipeline: Pipeline, name: str, table: str, count: int) -> list[dict[str, object]]:
    until(f"{count} rows of {table}", lambda: len(rows(pipeline, name, table)) >= count)
    return rows(pipeline, name, table)


def leave_the_publication(pipeline: Pipeline) -> None:
    """Two of the tables are as before by the time that the task looks at them."""
    database = pipeline.database
    tables = ["p_calm", "p_left", "p_back", "p_logged", "p_again", "p_renamed", "p_column", "p_label", "p_typed"]
    database.sql("".join(f"CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} VALUES (1);" for table in tables))
    database.sql("""
        ALTER TABLE p_column ADD c text; CREATE TYPE size AS ENUM ('s'); ALTER TABLE p_label ADD c size[];
        CREATE UNLOGGED TABLE p_unlogged (id int PRIMARY KEY);
        CREATE TABLE p_parts (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part (id int PRIMARY KEY);
        CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update');
    """)
    capture(pipeline, "listed", "p_.*", {"publish.via.partition.root": "true"})
    capture(pipeline, "everything", "p_logged", {"publication.autocreate.mode": "all_tables"})
    wait_for_rows(pipeline, "listed", "p_calm", 1)
    wait_for_warnings(pipeline, ["table_not_published.*p_unlogged", 'operations_not_published operations="dt"'])
    database.sql("""
        BEGIN;
        ALTER PUBLICATION listed DROP TABLE p_left, p_back, p_logged; ALTER PUBLICATION listed ADD TABLE p_back;
        ALTER TABLE p_logged SET UNLOGGED; INSERT INTO p_logged VALUES (2); ALTER TABLE p_logged SET LOGGED;
        DROP TABLE p_again; CREATE TABLE p_again (id int PRIMARY KEY);
        ALTER TABLE p_renamed RENAME TO other;
        ALTER TABLE p_parts ATTACH PARTITION part FOR VALUES FROM (0) TO (9);
        ALTER TABLE p_column DROP c, ADD c text; ALTER TYPE size RENAME VALUE 's' TO 'small';
        UPDATE p_calm SET id = 2; ALTER TABLE p_calm ADD n int; ALTER TABLE p_typed ALTER id TYPE bigint;
        COMMIT;
    """)
    wait_for_warnings(pipeline, [f"table_not_published.*{table}" for table in ("p_left", "p_again")])
    changes = ["p_back.*joined it again", "p_logged.*rewritten", "p_renamed.*have left", "p_parts.*have joined"]
    changes += ["p_column.*the column c was dropped", "p_label.*the label s was renamed to small"]
    changes += ["p_typed.*the type of id changed from integer to bigint"]
    wait_for_warnings(pipeline, [f"table_changed_outside_log.*{change}" for change in changes])
    assert not re.search("WARN.*p_calm", pipeline.log())


def change_the_key_behind_a_backlog(pipeline: Pipeline) -> None:
    database = pipeline.database
    for table in ("k_moved", "k_kept"):
        database.sql(f"CREATE TABLE {table} (a int, b int NOT NULL); ALTER TABLE {table} REPLICA IDENTITY FULL")
        database.sql(f"ALTER TABLE {table} ADD PRIMARY KEY (a); INSERT INTO {table} VALUES (0, 0)")
    database.sql("CREATE TABLE k_sums (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED)")
    database.sql("CREATE TABLE k_coded (id int PRIMARY KEY, code int NOT NULL UNIQUE)")
    database.sql("ALTER TABLE k_coded REPLICA IDENTITY USING INDEX k_coded_code_key")
    capture(pipeline, "backlog", "k_.*", {})
    wait_for_rows(pipeline, "backlog", "k_moved", 1)
    pipeline.rest.call("PUT", "/connectors/backlog/stop")
    pipeline.rest.wait_for_states("backlog", "STOPPED")
    database.sql("""
        INSERT INTO k_kept VALUES (1, 7); INSERT INTO k_moved VALUES (1, 7), (2, 7); DELETE FROM k_moved WHERE a = 2;
        ALTER TABLE k_moved DROP CONSTRAINT k_moved_pkey, ADD PRIMARY KEY (b); INSERT INTO k_sums VALUES (1);
        INSERT INTO k_coded VALUES (1, 1);
    """)
    pipeline.rest.call("PUT", "/connectors/backlog/resume")
    wait_for_warnings(pipeline, ["table_changed_outside_log.*k_moved.*key is newer", "generated_column_not_logged.*k_sums.*twice"])
    wait_for_rows(pipeline, "backlog", "k_coded", 1)
    assert not re.search("WARN.*k_(kept|coded)", pipeline.log())


def page_by_keys_without_a_unique_unicode_form(pipeline: Pipeline) -> None:
    """Unicode has one character for several of these codes, or the server maps it back to another."""
    database = pipeline.database
    keys = {"cp932": ["61", "8790", "889f", "ed40", "ed41", "ee40", "fa40"], "sjis": ["415c", "435c61", "435c62", "435d", "5a"]}
    for charset, codes in keys.items():
        values = ", ".join(f"(x'{code}', {number})" for number, code in enumerate(codes))
        database.sql(
            f"CREATE TABLE j_{charset} (id varchar(9) CHARSET {charset} PRIMARY KEY, n int); INSERT INTO j_{charset} VALUES {values}"
        )
    database.sql("CREATE TABLE orders (id varchar(9) PRIMARY KEY, type varchar(32), data text)")
    options = {"signal.data.collection": "source.orders", "incremental.snapshot.chunk.size": 2, "snapshot.mode": "no_data"}
    capture(pipeline, "jp", "j_.*", options)
    until("the first offset", lambda: pipeline.rest.call("GET", "/connectors/jp/offsets")[1].get("offsets"))
    database.sql("""INSERT INTO orders VALUES ('1', 'execute-snapshot', '{"data-collections": ["source.j_.*"]}')""")
    for charset, codes in keys.items():
        assert sorted(row["n"] for row in wait_for_rows(pipeline, "jp", f"j_{charset}", len(codes))) == list(range(len(codes)))


def read_rare_values_alike(pipeline: Pipeline) -> None:
    """The snapshot and the stream agree on each value, and on refusing text without a Unicode form."""
    database = pipeline.database
    year = "year" if isinstance(database, MySql) else "year(2)"
    insert = "INSERT INTO rare VALUES (NULL, 69, 3, 'é?', '丂?')"
    columns = f"y {year}, s set('', 'a'), l char(3) CHARSET cp1250, g text CHARSET gbk"
    database.sql(f"CREATE TABLE rare (id int AUTO_INCREMENT PRIMARY KEY, {columns}); {insert}")
    unmapped = "SET sql_mode = ''; INSERT INTO rare (l, g) VALUES (x'81', x'a140')"
    database.sql(unmapped)
    capture(pipeline, "rare", "rare", {"event.converting.failure.handling.mode": "warn"})
    wait_for_rows(pipeline, "rare", "rare", 2)
    database.sql(f"{insert}; {unmapped}")
    found = [[row[name] for name in "yslg"] for row in wait_for_rows(pipeline, "rare", "rare", 4)]
    shown = database.sql("SELECT s FROM rare WHERE id = 1")[0]
    assert found == [[2069, shown, "é?", "丂?"], [None] * 4] * 2, found
    assert len(re.findall("value_dropped.*no Unicode form", pipeline.log())) == 4


def change_rows_without_row_events(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("""
        CREATE TABLE s_plain (id int PRIMARY KEY, n int); INSERT INTO s_plain VALUES (1, 1); CREATE VIEW front AS SELECT * FROM s_plain;
        CREATE TABLE s_swapped (id int PRIMARY KEY); CREATE TABLE shadow LIKE s_swapped; CREATE TABLE spare LIKE s_swapped;
        CREATE TABLE s_parts (id int PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (9));
        CREATE TABLE s_child (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES s_plain (id) ON DELETE CASCADE);
        CREATE TABLE s_calm (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES s_plain (id));
    """)
    capture(pipeline, "moves", "s_.*", {})
    wait_for_rows(pipeline, "moves", "s_plain", 1)
    database.sql("""
        RENAME TABLE s_swapped TO old, shadow TO s_swapped; ALTER TABLE s_parts EXCHANGE PARTITION p WITH TABLE spare;
        TRUNCATE s_calm; SET binlog_format = STATEMENT; UPDATE front SET n = 2;
    """)
    events = ["table_changed_outside_log.*s_swapped", "table_changed_outside_log.*s_parts", "statement_not_captured.*front"]
    events += ["table_cascades_not_logged.*s_child"]
    wait_for_warnings(pipeline, [f"moves.*{event}" for event in events])
    cascade = "FOREIGN KEY (parent) REFERENCES s_plain (id) ON DELETE"
    database.sql(f"""
        ALTER TABLE s_child ADD n int; CREATE TABLE s_created (id int PRIMARY KEY, parent int, {cascade} CASCADE);
        CREATE TABLE s_later (id int PRIMARY KEY, parent int); ALTER TABLE s_later ADD {cascade} SET NULL;
        CREATE TABLE hidden (id int PRIMARY KEY, parent int, {cascade} CASCADE); RENAME TABLE hidden TO s_shown
    """)
    wait_for_warnings(pipeline, [f"moves.*table_cascades_not_logged.*{table}" for table in ("s_created", "s_later", "s_shown")])
    assert len(re.findall("moves.*table_cascades_not_logged", pipeline.log())) == 4
    assert not re.search("WARN.*s_calm", pipeline.log())
    prefix = "WITH c AS (SELECT 1)" if isinstance(database, MySql) else "SET STATEMENT max_statement_time = 9 FOR"
    database.sql(f"SET binlog_format = STATEMENT; {prefix} UPDATE s_plain SET n = 3")
    pipeline.wait_for_failure("moves", "a binlog_format other than ROW")


def mysql_reports(site: Site) -> None:
    database = MySql(site)
    database.sql(f"GRANT RELOAD ON *.* TO {USER}@'127.0.0.1'")
    run(site, database, MYSQL)


POSTGRES = [leave_the_publication, change_the_key_behind_a_backlog]
MYSQL = [page_by_keys_without_a_unique_unicode_form, read_rare_values_alike, change_rows_without_row_events]
CHECKS: dict[str, Callable[[Site], None]] = {
    "postgres_reports": lambda site: run(site, Postgres(site), POSTGRES),
    "postgres18_reports": lambda site: run(site, Postgres18(site), POSTGRES),
    "mariadb_reports": lambda site: run(site, MariaDb(site), MYSQL),
    "mysql_reports": mysql_reports,
}
