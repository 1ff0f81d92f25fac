"""What the workers of a release have stored continues, without a gap or a repeat.

A sample is the directory of a stopped broker, a distributed worker and a standalone one. Its paths are relative. An Iceberg table needs
absolute ones, so those begin with /proc/self/cwd. Before a format changes, run `stored_record` with the last release as `--milena`.
"""
import json
import subprocess
import tarfile
from pathlib import Path

from rig import broker
from rig.servers import SINK, SOURCE, Rest, Site, stop, until
from table_readers import Reader, Rows
from tables import await_rows, line, produce, sample

SAMPLES = Path(__file__).resolve().parent / "recorded"
STORED = ["data", "lake", "offsets", "in", "out"]
WAREHOUSE = "/proc/self/cwd/lake"
# The sample must not expire, and stays small.
BROKER = {"log.dirs": "data", "log.retention.ms": -1, "offsets.retention.minutes": 2**31 - 1, "milena.disk.reserve.bytes": 0}
BROKER |= {"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}
WRAP = {"transforms": "wrap", "transforms.wrap.type": "HoistField$Value", "transforms.wrap.field": "line"}
CONNECTORS = {
    "in": {"connector.class": SOURCE, "file": "in", "topic": "lines"},
    "out": {"connector.class": SINK, "file": "out", "topics": "lines"} | WRAP,
    "paused": {"connector.class": SOURCE, "file": "in", "topic": "paused"},
}
ALONE = {"name": "alone", "connector.class": SOURCE, "file": "in", "topic": "alone", "value.converter": "String"}
TABLE = {"name": "table", "connector.class": "IcebergSinkConnector", "topics": "rows", "iceberg.tables": "db.rows"}
TABLE |= {"iceberg.catalog.type": "hadoop", "iceberg.catalog.warehouse": WAREHOUSE, "iceberg.control.commit.interval-ms": "200"}
TABLE |= {"iceberg.tables.auto-create-enabled": "true", "iceberg.tables.upsert-mode-enabled": "true"}
# Each round is one commit. It maps IDs to the versions of their rows, and `None` deletes a row.
ROUNDS: list[dict[int, int | None]] = [dict.fromkeys(range(12), 0), {1: 1, 2: None, 3: None, 12: 0}, {1: 2, 2: 2, 4: None, 12: None, 13: 0}]


class Pipelines:
    def __init__(self, site: Site) -> None:
        self.site, self.bootstrap, self.reader = site, f"127.0.0.1:{broker.free_port()}", Reader(site, "duckdb")
        properties = site.properties("server", BROKER | {"listeners": f"PLAINTEXT://{self.bootstrap}"})
        server = site.start(site.command("milena", "server", properties))
        distributed, self.rest = site.worker("milena", self.bootstrap, "workers", {})
        rest = Rest(f"http://127.0.0.1:{broker.free_port()}")
        worker = {"bootstrap.servers": self.bootstrap, "listeners": rest.url, "offset.storage.file.filename": "offsets"}
        worker |= {"key.converter": "Json", "value.converter": "Json"}
        files = [site.properties("worker", worker), site.properties("alone", ALONE), site.properties("table", TABLE)]
        self.processes = [site.start(site.command("milena", "connect-standalone", *files)), distributed, server]
        rest.wait_for_states("table", "RUNNING", "RUNNING")

    def write_round(self, number: int) -> None:
        with open(self.site.directory / "in", "a") as file:
            print(number, file=file)
        changes = [line(key, None if version is None else sample(key, version)[0]) for key, version in ROUNDS[number].items()]
        produce(self.site, self.bootstrap, "rows", changes)
        await_rows(self.reader, f"{WAREHOUSE}/db/rows", rows_after(number))
        lines, out = [str(earlier) for earlier in range(number + 1)], self.site.directory / "out"
        until("the sink's lines", lambda: out.exists() and out.read_text().split() == [f"Struct{{line={it}}}" for it in lines])
        until("the standalone source's lines", lambda: self.site.values(self.bootstrap, "alone") == lines)

    def stop(self) -> None:
        for process in self.processes:
            stop(process)


def rows_after(number: int) -> Rows:
    versions = {key: version for changes in ROUNDS[: number + 1] for key, version in changes.items()}
    return [sample(key, version)[1] for key, version in versions.items() if version is not None]


def stored_record(site: Site) -> None:
    (site.directory / "lake").mkdir()
    pipelines = Pipelines(site)
    for name, config in CONNECTORS.items():
        assert pipelines.rest.call("PUT", f"/connectors/{name}/config", config)[0] == 201
    pipelines.write_round(0)
    pipelines.rest.call("PUT", "/connectors/paused/pause")
    pipelines.rest.wait_for_states("paused", "PAUSED", "PAUSED")
    pipelines.write_round(1)
    pipelines.stop()
    release = subprocess.check_output([site.milena, "--version"], text=True).split()[1]
    with tarfile.open(SAMPLES / f"state-{release}.tar.gz", "w:gz") as archive:
        for name in STORED:
            archive.add(site.directory / name, name)


def continue_sample(site: Site) -> None:
    pipelines = Pipelines(site)
    for name, config in CONNECTORS.items():
        assert pipelines.rest.call("GET", f"/connectors/{name}/config")[1] == config | {"name": name}
    pipelines.write_round(2)
    pipelines.rest.wait_for_states("paused", "PAUSED", "PAUSED")
    pipelines.rest.call("PUT", "/connectors/paused/resume")
    until("the resumed source's lines", lambda: site.values(pipelines.bootstrap, "paused") == ["0", "1", "2"])
    pipelines.stop()
    # A sink that had lost its offsets would reach the same rows, but write all of them again.
    tables = [json.loads(file.read_text()) for file in site.directory.glob("lake/db/rows/metadata/*.metadata.json")]
    summaries = {snapshot["snapshot-id"]: snapshot["summary"] for table in tables for snapshot in table.get("snapshots", [])}
    added = sum(int(summary.get("added-records", 0)) for summary in summaries.values() if summary["operation"] != "replace")
    assert added == sum(version is not None for changes in ROUNDS for version in changes.values()), summaries


def stored_state(site: Site) -> None:
    """Connectors, offsets and an upserted Iceberg table that a release has stored continue; `stored_record` adds a sample."""
    samples = sorted(SAMPLES.glob("state-*.tar.gz"))
    assert samples
    for file in samples:
        directory = site.directory / file.name.removesuffix(".tar.gz")
        with tarfile.open(file) as archive:
            archive.extractall(directory)
        (directory / "workers.log").symlink_to(site.directory / "workers.log")
        continue_sample(Site(site.milena, directory, site.stack))


CHECKS = {check.__name__: check for check in (stored_record, stored_state)}
