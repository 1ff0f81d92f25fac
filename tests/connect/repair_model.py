"""A seeded model of DML, DDL and kills under `milena copy`. The SQL copy and the Iceberg tables must end equal without any help.

Meanwhile an observer checks that each time that a copy claims is true, and that no reader sees a part of a repair. The variable SEED
repeats a run, and ROUNDS shortens it.
"""

import os
import random
import re
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from copy_command import Copy, allow_snapshots
from databases import Database, MariaDb, MySql, Postgres
from rig import broker
from rig.servers import Site
from table_readers import Reader

VALUES = {"int": ["0", "-5", "70000"], "bigint": ["1", str(2**40)], "varchar(40)": ["''", "'007'", "'it''s'"]}
WITNESS_ROWS = 120


@dataclass
class Table:
    # The types of the columns besides `id`.
    columns: dict[str, str]
    # The name of the primary key's constraint.
    key: str | None


class Model:
    def __init__(self, site: Site, database: Database, seed: int) -> None:
        self.site, self.database, self.random = site, database, random.Random(seed)
        self.is_postgres, self.last_number = isinstance(database, Postgres), 0
        self.tables: dict[str, Table] = {}
        self.lake, bootstrap = site.directory / "lake", f"127.0.0.1:{broker.free_port()}"
        options = {"listeners": f"PLAINTEXT://{bootstrap}", "log.dirs": "data", "group.initial.rebalance.delay.ms": 0}
        options |= {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
        self.server = [str(site.milena), "server", str(site.properties("server", options))]
        self.broker = site.start(self.server)
        # Repairs then overlap with the later steps.
        quick = ["--source-option", "repair.delay.ms=200", "--source-option", "incremental.snapshot.chunk.size=4"]
        self.copies = [Copy(site, bootstrap, database, database, "sql", *quick), Copy(site, bootstrap, database, self.lake, "lake", *quick)]
        self.readers = [Reader(site, library) for library in ("duckdb", "pyiceberg")]

    def number(self) -> int:
        self.last_number += 1
        return self.last_number

    def value(self, kind: str) -> str:
        return self.random.choice(VALUES[kind])

    def run(self, statements: str) -> None:
        with open(self.site.directory / "workers.log", "a") as log:
            print(time.strftime("%T"), statements[:150], file=log)
        self.database.sql(statements)

    def write(self, name: str) -> None:
        table, statements = self.tables[name], []
        for _ in range(12):
            row = f"({', '.join([str(self.number()), *map(self.value, table.columns.values())])})"
            some = f"id % 7 = {self.random.randrange(7)}"
            choices = [f"INSERT INTO {name} ({', '.join(['id', *table.columns])}) VALUES {row if table.key else f'{row}, {row}'}"] * 6
            choices += [f"DELETE FROM {name} WHERE {some}", f"UPDATE {name} SET id = -id WHERE {some}"]
            choices += [f"UPDATE {name} SET {column} = {self.value(kind)} WHERE {some}" for column, kind in [*table.columns.items()][-2:]]
            statements.append(self.random.choice(choices))
        self.run(";".join(statements))

    def create(self, name: str) -> None:
        table = self.tables[name] = Table({f"c{self.number()}": "int"}, f"k{self.number()}" if len(self.tables) % 3 else None)
        key = f", CONSTRAINT {table.key} PRIMARY KEY (id)" if table.key else ""
        self.run(f"DROP TABLE IF EXISTS {name}; CREATE TABLE {name} (id int NOT NULL, {next(iter(table.columns))} int{key})")
        self.write(name)

    def add_column(self, name: str) -> None:
        column, kind = f"c{self.number()}", self.random.choice(list(VALUES))
        volatile = "DEFAULT floor(random() * 9)" if self.is_postgres else "NOT NULL"
        rule = self.random.choice(["", f"DEFAULT {self.value(kind)}", f"NOT NULL DEFAULT {self.value(kind)}", volatile])
        later = self.random.choice(["", "", "DROP DEFAULT", f"SET DEFAULT {self.value(kind)}"])
        self.run(f"ALTER TABLE {name} ADD {column} {kind} {rule}" + f"; ALTER TABLE {name} ALTER {column} {later}" * bool(later))
        self.tables[name].columns[column] = kind

    def alter_column(self, name: str) -> None:
        columns = self.tables[name].columns
        if not columns:
            return self.add_column(name)
        column, new = self.random.choice(list(columns)), f"c{self.number()}"
        kind = columns.pop(column)
        # Each with the columns that it leaves in place of this one.
        changes = {
            f"DROP COLUMN {column}": {},
            f"RENAME COLUMN {column} TO {new}": {new: kind},
            f"DROP COLUMN {column}; ALTER TABLE {name} ADD {column} {kind}": {column: kind},
            f"{f'ALTER {column} TYPE' if self.is_postgres else f'MODIFY {column}'} varchar(40)": {column: "varchar(40)"},
        }
        changes |= {f"ALTER {column} DROP DEFAULT, ALTER {column} TYPE int USING id + 1": {column: "int"}} if self.is_postgres else {}
        change = self.random.choice(list(changes))
        self.run(f"ALTER TABLE {name} {change}")
        columns |= changes[change]

    def change_key(self, name: str) -> None:
        table, column, key = self.tables[name], f"c{self.number()}", f"k{self.number()}"
        if not table.key:
            self.run(f"DELETE FROM {name}; ALTER TABLE {name} ADD CONSTRAINT {key} PRIMARY KEY (id)")
        else:
            drop = f"DROP CONSTRAINT {table.key}" if self.is_postgres else "DROP PRIMARY KEY"
            self.run(f"ALTER TABLE {name} ADD {column} int NOT NULL DEFAULT 1, {drop}, ADD CONSTRAINT {key} PRIMARY KEY ({column}, id)")
        table.key = key

    def rename(self, name: str) -> None:
        """To a new name, or by swapping it with another table."""
        new, other = f"t{self.number()}", self.random.choice(list(self.tables))
        for old, target in [(name, new)] + [(other, name), (new, other)] * (other != name and self.random.random() < 0.6):
            self.run(f"ALTER TABLE {old} RENAME TO {target}")
            self.tables[target] = self.tables.pop(old)

    def kill(self, victim: str) -> None:
        self.run(f"SELECT 'kill {victim}'")
        if victim == "database":
            self.database.kill()
            self.database.start()
        elif victim == "broker":
            self.broker.kill()
            self.broker.wait()
            self.broker = self.site.start(self.server)
        for copy in self.copies if victim == "copies" else []:
            copy.process.kill()
            copy.start()

    def change(self, count: int) -> None:
        steps: list[Callable[[str], None]] = [self.write, self.add_column, self.alter_column, self.change_key, self.rename, self.create]
        steps += [lambda name: self.run(f"TRUNCATE TABLE {name}"), lambda _: self.create(f"t{self.number()}")]
        for step in self.random.choices(steps, weights=[10, 4, 4, 1, 1, 1, 1, 1], k=count):
            step(self.random.choice(list(self.tables)))
            time.sleep(self.random.choice([0, 0, 0.2, 1]))

    def rows(self, name: str, database: str) -> list[list[tuple[str, str]]]:
        """Each value with its column, so that a column too many shows."""
        place = "table_catalog" if self.is_postgres else "table_schema"
        query = f"SELECT column_name FROM information_schema.columns WHERE table_name = '{name}' AND {place} = '{database}'"
        columns = sorted(self.database.sql(query, database))
        texts = ", ".join(f"coalesce(CAST({column} AS char(20)), 'None')" for column in columns)
        lines = self.database.attempt(f"SELECT {texts} FROM {name}", database).stdout.splitlines()
        return sorted(list(zip(columns, re.split(r" *[|\t]", line.rstrip(" ")), strict=True)) for line in lines)

    def difference(self) -> str | None:
        for name in self.tables:
            expected = self.rows(name, "source")
            if (found := self.rows(name, "target")) != expected:
                return f"{name} in SQL: {found} instead of {expected}"
            for reader in self.readers:
                rows = reader.attempt(self.lake / self.database.namespace / name)
                if isinstance(rows, str) or sorted(sorted((column, str(it)) for column, it in row.items()) for row in rows) != expected:
                    return f"{name} in Iceberg: {rows} instead of {expected}"
        return None

    def settle(self) -> None:
        Copy.wait_until_all_current(self.copies)
        difference = self.difference()
        assert not difference, difference


class Observer:
    """It advances two counters in the source: `ticks` by an update, and every row of `witness` by a migration that the log lacks."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.reader = Reader(model.site, "duckdb")
        self.random = random.Random(0)
        self.done = threading.Event()
        # By table, when each value had been committed.
        self.commits = {"ticks": [0.0], "witness": [0.0]}
        self.samples = 0
        rows = ", ".join(f"({number}, 0)" for number in range(WITNESS_ROWS))
        model.run("CREATE TABLE ticks (id int PRIMARY KEY, n int); INSERT INTO ticks VALUES (1, 0)")
        model.run(f"CREATE TABLE witness (id int PRIMARY KEY, n int); INSERT INTO witness VALUES {rows}")

    def run(self) -> None:
        while not self.done.wait(self.random.random() / 3):
            self.advance("ticks", "UPDATE ticks SET n = {}")
            # A migration that never pauses would leave no time to check.
            if all(copy.as_of() > self.commits["witness"][-1] for copy in self.model.copies):
                self.advance("witness", "ALTER TABLE witness DROP COLUMN n, ADD n int DEFAULT {}")
            for copy in self.model.copies:
                self.check(copy)

    def advance(self, table: str, statement: str) -> None:
        if self.model.database.attempt(statement.format(len(self.commits[table]))).returncode == 0:
            self.commits[table].append(time.time())

    def check(self, copy: Copy) -> None:
        as_of = copy.as_of()
        for table, count in {"ticks": 1, "witness": WITNESS_ROWS}.items():
            values = self.read(copy, table)
            if values is not None:
                assert len(values) == count and len(set(values)) == 1, f"a reader of {table} in {copy.log.name} sees {values}"
                due = sum(committed < as_of for committed in self.commits[table]) - 1
                assert values[0] >= due, f"{copy.log.name} claims {as_of}, but {table} has {values[0]} instead of {due}"
                self.samples += as_of > 0

    def read(self, copy: Copy, table: str) -> list[int] | None:
        """`None` while the database is down."""
        if copy is self.model.copies[1]:
            return [row["n"] for row in self.reader.rows(self.model.lake / self.model.database.namespace / table)]
        done = self.model.database.attempt(f"SELECT coalesce(n, -1) FROM {table}", "target")
        return list(map(int, done.stdout.split())) if done.returncode == 0 else None


def check_model(site: Site, database: Database) -> None:
    seed = int(os.environ.get("SEED", random.randrange(2**32)))
    print(f"  SEED={seed}", flush=True)
    allow_snapshots(database)
    model = Model(site, database, seed)
    for name in ("a", "b", "c"):
        model.create(name)
    observer = Observer(model)
    for copy in model.copies:
        copy.start()
    model.settle()
    with ThreadPoolExecutor() as threads:
        observing = threads.submit(observer.run)
        try:
            for victim in ("copies", "database", "broker", "copies")[: int(os.environ.get("ROUNDS", 4))]:
                model.change(20)
                model.kill(victim)
                model.change(10)
                model.settle()
        finally:
            observer.done.set()
            observing.result()
    repairs = len(observer.commits["witness"]) - 1
    assert observer.samples > 0 and repairs > 0
    model.copies[0].wait_until_verified()
    print(f"  the observer has checked {observer.samples} claims, across {repairs} repairs")
    print(f"  {model.copies[0].snapshots().total()} snapshots have kept {len(model.tables)} tables equal")


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_repair_model": lambda site, kind=kind: check_model(site, kind(site))  # type: ignore[misc]
    for kind in (Postgres, MariaDb, MySql)
}
