"""A connector that a release has stored gives the bytes that the release gave.

`output_record` runs the binary in the variable RELEASE_BINARY, and keeps what it stored and what it wrote in `recorded/<RELEASE>.json`.
`output_of_<release>` loads that state into a new cluster, gives the connectors the same input, and compares.
"""

import base64
import hashlib
import json
import os
import re
import socket
import struct
import subprocess
import urllib.request
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import recorded_cases as cases
from databases import PASSWORD, USER
from formats import PYARROW, python_with
from postgres_records import ManySlots
from rig import broker
from rig.servers import DIRECT, Rest, Site, stop, until

RECORDED = Path(__file__).resolve().parent / "recorded"
RELEASES = ["19791f09", "afcace05"]
# The time of the records that sinks read.
TIMESTAMP = 1709247723456
TOLERANT = {"errors.tolerance": "all"}
JSON = {"key.converter": "JsonConverter", "value.converter": "JsonConverter"}
Config = dict[str, object]


def options(text: str) -> dict[str, str]:
    return dict(pair.split("=", 1) for pair in text.split(";") if pair)


def named(chains: list[list[str]]) -> dict[str, list[str]]:
    """A case keeps its name when others are added."""
    return {f"{re.split('[$;]', it[-1])[0].lower()}_{hashlib.sha256(repr(it).encode()).hexdigest()[:6]}": it for it in chains}


SOURCE_CASES = named(cases.EVENT_CASES + [[cases.UNWRAP, *chain] for chain in cases.ROW_CASES])
SINK_CASES = named([chain for chain in cases.ROW_CASES if "$Key" not in repr(chain)] + cases.SINK_CASES)


def transforms(chains: Mapping[str, list[str]]) -> Config:
    """Each chain applies to the topics that have its name."""
    config: Config = {"predicates": ",".join(chains)}
    aliases = []
    for name, chain in chains.items():
        config |= {f"predicates.{name}.type": "TopicNameMatches", f"predicates.{name}.pattern": f".*{name}.*"}
        for step in chain:
            aliases.append(f"t{len(aliases)}")
            kind, _, own = step.partition(";")
            config |= {
                f"transforms.{aliases[-1]}.{option}": value for option, value in (options(own) | {"type": kind, "predicate": name}).items()
            }
    return config | {"transforms": ",".join(aliases)}


class Run:
    """A broker, a registry and a database, with the input of the sinks."""

    def __init__(self, site: Site) -> None:
        self.site, self.database, self.bootstrap = site, ManySlots(site), site.broker()
        self.lake, self.registry = site.directory / "lake", f"127.0.0.1:{broker.free_port()}"
        self.lake.mkdir()
        site.start([str(site.milena), "registry", "--bootstrap-server", self.bootstrap, "--listen", self.registry])
        self.tables = [*SOURCE_CASES, "plain"]
        self.database.sql("".join(f"CREATE TABLE {table} ({cases.COLUMNS});" for table in self.tables))
        self.database.sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
        inputs = {f"in.{name}": [(None, json.dumps(row)) for row in cases.PLAIN_ROWS] for name in SINK_CASES}
        self.inputs: dict[str, list[Any]] = inputs | {"typed": cases.typed_rows(), "in.event": [cases.change_event()]}
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(self.produce, self.inputs))
        # What differs between runs, by its placeholder in a recording.
        self.variables = {"@directory@": str(site.directory), "@database@": str(self.database.port), "@registry@": self.registry}

    def produce(self, topic: str) -> None:
        lines = [json.dumps({"key": key, "value": value, "timestamp": TIMESTAMP}) for key, value in self.inputs[topic]]
        self.site.tool(self.bootstrap, f"produce {topic} --input json -H {cases.HEADER}", "\n".join(lines))

    def consume(self, topic: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.site.tool(self.bootstrap, f"consume {topic} --to-end --output json")]

    def connectors(self, accepts: Callable[[Config], bool]) -> dict[str, Config]:
        source = self.database.login() | {"connector.class": "PostgresConnector", "database.dbname": "source", "snapshot.mode": "no_data"}
        objects: Config = {"connector.class": "S3SinkConnector", "flush.size": 1000, "rotate.schedule.interval.ms": -1}
        chains = {
            name: chain for name, chain in SOURCE_CASES.items() if accepts(source | {"topic.prefix": "a"} | transforms({name: chain}))
        }
        found = {"chains": source | transforms(chains) | {"table.include.list": ",".join(f"public.{name}" for name in chains)}}
        found["events"] = source | {"table.include.list": "public.plain"}
        for number, text in enumerate(cases.CONVERTERS):
            kind, _, own = text.partition(";")
            converter = options(own) | (
                {} if kind in ("JsonConverter", "StringConverter") else {"schema.registry.url": f"http://{self.registry}"}
            )
            config = found["events"] | transforms({"plain": [cases.UNWRAP]}) | {"value.converter": kind}
            found[f"converter{number}"] = config | {f"value.converter.{option}": value for option, value in converter.items()}
        found = {name: config | {"topic.prefix": name, "slot.name": name} for name, config in found.items()}
        plain = objects | {"store.url": f"file://{self.lake}", "topics": "a", "value.converter": "JsonConverter"}
        chains = {name: chain for name, chain in SINK_CASES.items() if accepts(plain | transforms({name: chain}))}
        found["plain"] = plain | transforms(chains) | {"value.converter.schemas.enable": "false", "topics.dir": "plain"}
        found["plain"]["topics"] = ",".join(f"in.{name}" for name in chains)
        typed = objects | {"store.url": f"file://{self.lake}", "topics": "typed"}
        found |= {f"objects{n}": typed | {"topics.dir": f"objects{n}"} | options(text) for n, text in enumerate(cases.OBJECT_SINKS)}
        login = {"connection.url": self.database.url(), "connection.password": PASSWORD, "topics": "typed"}
        for number, text in enumerate(cases.SQL_SINKS):
            found[f"sql{number}"] = {**login, **options(text), "connection.user" if "confluent" in text else "connection.username": USER}
        found["file"] = {"connector.class": "FileStreamSink", "topics": "typed", "file": str(self.lake / "file.txt")}
        return {name: config | TOLERANT for name, config in found.items() if accepts(config)}

    def work(self, process: subprocess.Popen[bytes], rest: Rest, configs: Mapping[str, Mapping[str, Any]]) -> None:
        """Returns when the worker has stopped after all input."""
        sources = [name for name, config in configs.items() if "slot.name" in config]

        def offsets(name: str) -> list[dict[str, Any]]:
            failures = [job["trace"] for job in rest.jobs(name) if job["state"] == "FAILED"]
            assert not failures, f"{name}: {failures}"
            return [entry["offset"] for entry in (rest.call("GET", f"/connectors/{name}/offsets")[1] or {}).get("offsets", [])]

        until("the sources", lambda: all(offsets(name) for name in sources))
        self.database.sql("".join(cases.CHANGES.format(table=table) for table in self.tables))
        end = int(self.database.sql("SELECT pg_current_wal_lsn() - '0/0'")[0])
        until("the changes", lambda: all(offsets(name)[0]["lsn"] >= end for name in sources))
        for name, config in configs.items():
            if name not in sources:
                total = sum(len(self.inputs[topic]) for topic in config["topics"].split(","))
                until(f"{name} to read its input", lambda name=name, total=total: records_read(rest, name) >= total)  # type: ignore[misc]
        assert not [name for name in configs if any(job["state"] != "RUNNING" for job in rest.jobs(name))]
        stop(process)

    def output(self) -> dict[str, list[str]]:
        topics = [topic for topic in self.site.tool(self.bootstrap, "topics --list") if not re.match("_|workers-|in[.]|typed", topic)]
        with ThreadPoolExecutor(4) as pool:
            records = dict(zip(topics, pool.map(self.consume, topics), strict=True))
        found = {f"topic {topic}": [describe(record, f"http://{self.registry}") for record in records[topic]] for topic in topics}
        # The sink keeps the IDs of its topics beside the objects.
        for path in (path for path in self.lake.rglob("*") if path.is_file() and "_topic_ids" not in path.parts):
            found[f"file {path.relative_to(self.lake)}"] = describe_file(path)
        types = "SELECT concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull) FROM pg_attribute WHERE attnum > 0"
        for table in self.database.sql("SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = 'public'", "target"):
            query = f"{types} AND attrelid = '{table}'::regclass ORDER BY attnum; SELECT t::text FROM {table} t ORDER BY 1"
            found[f"table {table}"] = self.database.sql(query, "target")
        return dict(sorted(found.items()))


def records_read(rest: Rest, name: str) -> int:
    """Objects are stored only when the task stops, so its offsets show no progress."""
    lines = urllib.request.build_opener(DIRECT).open(f"{rest.url}/metrics").read().decode().splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("milena_connect_records_read_total") and f'"{name}"' in line)


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()[:16]}"


def describe_file(path: Path) -> list[str]:
    if cases.DECIMAL_DIRECTORY in path.parts:
        script = "import sys, pyarrow.parquet as p; file = p.ParquetFile(sys.argv[1]);"
        script += "print(file.schema_arrow, *file.read().to_pylist(), sep='\\n')"
        return subprocess.run([python_with(PYARROW), "-c", script, path], check=True, capture_output=True, text=True).stdout.splitlines()
    content = path.read_bytes()
    return content.decode().split("\n") if path.suffix in (".json", ".txt") and len(content) < 2000 else [digest(content)]


def describe(record: dict[str, Any], registry: str) -> str:
    """The parts of a record that do not depend on the run. A schema is compared by its hash."""

    def text(part: str | dict[str, str] | None) -> str:
        if part is None:
            return "null"
        content = base64.b64decode(part["base64"]) if isinstance(part, dict) else part.encode()
        if content.startswith(b"\0"):
            with urllib.request.build_opener(DIRECT).open(f"{registry}/schemas/ids/{int.from_bytes(content[1:5])}") as response:
                return f"{digest(json.load(response)['schema'].encode())} {content[5:].hex()}"
        masked = re.sub(r'"(ts_[mun]s|txId|lsn|sequence|version)":(\d{3,}|"(\\"|[^"])*")', r'"\1":0', content.decode())
        schema, separator, payload = masked.partition(',"payload":')
        return f"{digest(schema.encode())} {payload[:-1]}" if separator else masked

    headers = re.sub(r"[0-9a-f]{8}-[0-9a-f-]{27}", "RUN", json.dumps(record["headers"], separators=(",", ":")))
    time = record["timestamp"] if record["timestamp"] <= TIMESTAMP else "now"
    return " | ".join([text(record["key"]), text(record["value"]), digest(headers.encode()), str(time)])


def group_request(bootstrap: str, api: int, version: int, group: str, body: bytes) -> bytes:
    """No tool reads or sets the metadata of a committed offset."""
    host, port = bootstrap.split(":")
    request = struct.pack(">hhih", api, version, 0, -1) + string(group) + body
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as responses:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return responses.read(struct.unpack(">i", responses.read(4))[0])


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def committed_metadata(bootstrap: str, name: str, topic: str) -> str:
    """With version 1 of OffsetFetch."""
    response = group_request(bootstrap, 9, 1, f"connect-{name}", struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0))
    partition = response[8 + len(string(topic)) + 4 :]
    assert struct.unpack(">iq", partition[:12])[1] > 0 and partition[-2:] == b"\0\0", f"{name} has committed nothing"
    return partition[14:-2].decode()


def commit_start(bootstrap: str, name: str, topic: str, metadata: str) -> bool:
    """With version 2 of OffsetCommit."""
    partition = struct.pack(">i", 1) + string(topic) + struct.pack(">iiq", 1, 0, 0) + string(metadata)
    return (
        group_request(bootstrap, 8, 2, f"connect-{name}", struct.pack(">i", -1) + string("") + struct.pack(">q", -1) + partition)[-2:]
        == b"\0\0"
    )


def check_coverage(rest: Rest, configs: Mapping[str, Config]) -> None:
    """Every option of every transform that the release has must be in a case."""
    used = set()
    for config in configs.values():
        for option in filter(lambda option: option.startswith("transforms."), config):
            _, alias, own = option.split(".", 2)
            used.add((str(config[f"transforms.{alias}.type"]).partition("$")[0], own))
    missing = set()
    for plugin in rest.call("GET", "/connector-plugins?connectorsOnly=false")[1]:
        if plugin["type"] == "transformation":
            kind = plugin["class"].rsplit(".", 1)[1].partition("$")[0]
            names = ["type", *(option["name"] for option in rest.call("GET", f"/connector-plugins/{plugin['class']}/config")[1])]
            missing |= {(kind, name) for name in names} - used
    assert not missing, f"no case has {sorted(missing)}"


def output_record(site: Site) -> None:
    """Records the outputs of the binary in the variable RELEASE_BINARY, under the name in RELEASE."""
    run = Run(site)
    process, rest = site.worker("milena", run.bootstrap, "workers", JSON, [os.environ["RELEASE_BINARY"], "connect-distributed"])

    def accepts(config: Config) -> bool:
        status, body = rest.call("PUT", f"/connector-plugins/{config['connector.class']}/config/validate", config | {"name": "probe"})
        return status == 200 and body["error_count"] == 0

    configs = run.connectors(accepts)
    check_coverage(rest, configs)
    for name, config in configs.items():
        assert rest.call("PUT", f"/connectors/{name}/config", config)[0] == 201, name
    run.work(process, rest, configs)
    sinks = {name: str(config["topics"]).split(",")[0] for name, config in configs.items() if "topics" in config}
    # A task's record repeats that of its connector, and the worker plans it again.
    stored = {it["key"]: json.loads(it["value"]) for it in run.consume("workers-config") if it["key"].startswith("connector-")}
    offsets = {record["key"]: json.loads(record["value"]) for record in run.consume("workers-offset")}
    stamps = {name: committed_metadata(run.bootstrap, name, topic) for name, topic in sinks.items()}
    state = json.dumps({"configs": stored, "source offsets": offsets, "sink metadata": stamps})
    for placeholder, value in run.variables.items():
        state = re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", placeholder, state)
    RECORDED.mkdir(exist_ok=True)
    recording = json.dumps(json.loads(state) | {"output": run.output()}, indent=0, ensure_ascii=False)
    (RECORDED / f"{os.environ['RELEASE']}.json").write_text(recording + "\n")


def restore(run: Run, recording: Mapping[str, Any]) -> dict[str, Any]:
    """Only the place in the database's log is not the recorded one. Returns the connectors."""
    configs = {key.removeprefix("connector-"): value["properties"] for key, value in recording["configs"].items()}
    system = run.database.sql("SELECT system_identifier FROM pg_control_system()")[0]
    offsets = {}
    for key, offset in recording["source offsets"].items():
        lsn = run.database.sql(f"SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('{json.loads(key)[0]}', 'pgoutput')")[0]
        offsets[key] = offset | {"lsn": int(lsn), "system": system}
    for topic, records in (("workers-offset", offsets), ("workers-config", recording["configs"])):
        run.site.tool(run.bootstrap, f"topics --create --topic {topic} --config cleanup.policy=compact")
        lines = [json.dumps({"key": key, "value": json.dumps(value)}) for key, value in records.items()]
        run.site.tool(run.bootstrap, f"produce {topic} --input json", "\n".join(lines))
    # It creates the topic of the groups' offsets.
    run.site.tool(run.bootstrap, "consume typed --group first --to-end")
    for name, metadata in recording["sink metadata"].items():
        topic = configs[name]["topics"].split(",")[0]
        until("the commit", lambda name=name, topic=topic, metadata=metadata: commit_start(run.bootstrap, name, topic, metadata))  # type: ignore[misc]
    return configs


def compare(site: Site, release: str) -> None:
    run = Run(site)
    text = (RECORDED / f"{release}.json").read_text()
    for placeholder, value in run.variables.items():
        text = text.replace(placeholder, value)
    recording = json.loads(text)
    configs = restore(run, recording)
    run.work(*site.worker("milena", run.bootstrap, "workers", JSON), configs)
    expected, found = recording["output"], run.output()
    differences = [name for name in sorted({*expected, *found}) if expected.get(name) != found.get(name)]
    for name in differences:
        print(f"  {name}\n    {release}: {expected.get(name)}\n    now:      {found.get(name)}")
    assert not differences, f"{len(differences)} of {len(expected)} outputs differ"
    print(f"  {len(configs)} connectors of {release} wrote the same {len(expected)} topics, files and tables")


CHECKS: dict[str, Callable[[Site], None]] = {"output_record": output_record}
CHECKS |= {f"output_of_{release}": lambda site, release=release: compare(site, release) for release in RELEASES}  # type: ignore[misc]
