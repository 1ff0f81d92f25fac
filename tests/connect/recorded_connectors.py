"""The connectors that releases 0.2.0 and 0.3.0 have stored continue after their upgrade steps, in the same topics and paths.

`recorded/<COMMIT>.json` has what the release stored, and what it then wrote.
"""

import json
import re
import socket
import struct
import subprocess
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import recorded_cases as cases
from postgres_records import ManySlots
from rig import broker
from rig.servers import DIRECT, Rest, Site, stop, until

RECORDED = Path(__file__).resolve().parent / "recorded"
SOURCES = ("chains", "events", "converter")
# The time of the records that sinks read.
TIMESTAMP = 1709247723456
JSON = {"key.converter": "JsonConverter", "value.converter": "JsonConverter"}


class Run:
    """A broker, a registry and a database, with the input of the sinks."""

    def __init__(self, site: Site) -> None:
        self.site, self.database, self.bootstrap = site, ManySlots(site), site.broker()
        self.lake, self.registry = site.directory / "lake", f"127.0.0.1:{broker.free_port()}"
        self.lake.mkdir()
        site.start([str(site.milena), "registry", "--bootstrap-server", self.bootstrap, "--listen", self.registry])
        self.database.sql(f"CREATE TABLE plain ({cases.COLUMNS}); CREATE PUBLICATION dbz_publication FOR ALL TABLES")
        self.inputs: dict[str, list[Any]] = {"typed": cases.typed_rows(), "in.event": [cases.change_event()]}
        for topic in self.inputs:
            self.produce(topic)
        # What differs between runs, by its placeholder in a recording.
        self.variables = {"@directory@": str(site.directory), "@database@": str(self.database.port), "@registry@": self.registry}

    def produce(self, topic: str) -> None:
        lines = [json.dumps({"key": key, "value": value, "timestamp": TIMESTAMP}) for key, value in self.inputs[topic]]
        self.site.tool(self.bootstrap, f"produce {topic} --input json -H {cases.HEADER}", "\n".join(lines))

    def work(self, process: subprocess.Popen[bytes], rest: Rest, configs: Mapping[str, Mapping[str, Any]]) -> None:
        """Returns when the worker has stopped after all input."""
        sources = [name for name, config in configs.items() if "slot.name" in config]

        def offsets(name: str) -> list[dict[str, Any]]:
            failures = [job["trace"] for job in rest.jobs(name) if job["state"] == "FAILED"]
            assert not failures, f"{name}: {failures}"
            return [entry["offset"] for entry in (rest.call("GET", f"/connectors/{name}/offsets")[1] or {}).get("offsets", [])]

        until("the sources", lambda: all(offsets(name) for name in sources))
        self.database.sql(cases.CHANGES.format(table="plain"))
        end = int(self.database.sql("SELECT pg_current_wal_lsn() - '0/0'")[0])
        until("the changes", lambda: all(offsets(name)[0]["lsn"] >= end for name in sources))
        for name, config in configs.items():
            if name not in sources:
                total = len(self.inputs[config["topics"]])
                until(f"{name} to read its input", lambda name=name, total=total: records_read(rest, name) >= total)  # type: ignore[misc]
        assert not [name for name in configs if any(job["state"] != "RUNNING" for job in rest.jobs(name))]
        stop(process)

    def output(self) -> set[str]:
        topics = [topic for topic in self.site.tool(self.bootstrap, "topics --list") if not re.match("_|workers-|in[.]|typed", topic)]
        # The sink keeps the IDs of its topics beside the objects.
        files = [path for path in self.lake.rglob("*") if path.is_file() and "_topic_ids" not in path.parts]
        return {f"topic {topic}" for topic in topics} | {f"file {path.relative_to(self.lake)}" for path in files}


def records_read(rest: Rest, name: str) -> int:
    """Objects are stored only when the task stops, so its offsets show no progress."""
    lines = urllib.request.build_opener(DIRECT).open(f"{rest.url}/metrics").read().decode().splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("milena_connect_records_read_total") and f'"{name}"' in line)


def group_request(bootstrap: str, api: int, version: int, group: str, body: bytes) -> bytes:
    """No tool reads or sets the metadata of a committed offset."""
    host, port = bootstrap.split(":")
    request = struct.pack(">hhih", api, version, 0, -1) + string(group) + body
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as responses:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return responses.read(struct.unpack(">i", responses.read(4))[0])


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def commit_start(bootstrap: str, name: str, topic: str, metadata: str) -> bool:
    """With version 2 of OffsetCommit."""
    partition = struct.pack(">i", 1) + string(topic) + struct.pack(">iiq", 1, 0, 0) + string(metadata)
    return (
        group_request(bootstrap, 8, 2, f"connect-{name}", struct.pack(">i", -1) + string("") + struct.pack(">q", -1) + partition)[-2:]
        == b"\0\0"
    )


def restore(run: Run, recording: Mapping[str, Any]) -> dict[str, Any]:
    """Only the place in the database's log is not the recorded one. Returns the connectors."""
    configs = {key.removeprefix("connector-"): value["properties"] for key, value in recording["configs"].items()}
    # The recording leaves out the tasks, which repeat their connector's options.
    stored = dict(recording["configs"])
    for name, config in configs.items():
        stored |= {f"task-{name}-0": {"properties": config | {"task.connector.fingerprint": "0"}}, f"commit-{name}": {"tasks": 1}}
    system = run.database.sql("SELECT system_identifier FROM pg_control_system()")[0]
    offsets = {}
    for key, offset in recording["source offsets"].items():
        lsn = run.database.sql(f"SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('{json.loads(key)[0]}', 'pgoutput')")[0]
        offsets[key] = offset | {"lsn": int(lsn), "system": system}
    for topic, records in (("workers-offset", offsets), ("workers-config", stored)):
        run.site.tool(run.bootstrap, f"topics --create --topic {topic} --config cleanup.policy=compact")
        lines = [json.dumps({"key": key, "value": json.dumps(value)}) for key, value in records.items()]
        run.site.tool(run.bootstrap, f"produce {topic} --input json", "\n".join(lines))
    # It creates the topic of the groups' offsets.
    run.site.tool(run.bootstrap, "consume typed --group first --to-end")
    for name, metadata in recording["sink metadata"].items():
        topic = configs[name]["topics"].split(",")[0]
        run.site.tool(run.bootstrap, f"topics --create --if-not-exists --topic {topic}")
        until("the commit", lambda name=name, topic=topic, metadata=metadata: commit_start(run.bootstrap, name, topic, metadata))  # type: ignore[misc]
    return configs


def load(site: Site, commit: str) -> tuple[Run, dict[str, Any], set[str]]:
    """Returns the connectors, and the names of the topics and files that the release has written for them."""
    run = Run(site)
    text = (RECORDED / f"{commit}.json").read_text()
    for placeholder, value in run.variables.items():
        text = text.replace(placeholder, value)
    recording = json.loads(text)
    configs = restore(run, recording)
    # These two have their own tables and topics, one for each transform. They only have to start.
    del configs["chains"], configs["plain"]
    prefixes = ("file ", *(f"topic {name}." for name in configs))
    return run, configs, {name for name in recording["output"] if name.startswith(prefixes) and not name.startswith("file plain/")}


def wait_for_step(rest: Rest, name: str, option: str) -> None:
    until(f"{name} to name {option}", lambda: any(f"set {option}" in job.get("trace", "") for job in rest.jobs(name)))


def patch(rest: Rest, name: str, options: Mapping[str, str]) -> None:
    status, body = rest.call("PATCH", f"/connectors/{name}/config", options)
    assert status == 200, body


def finish(run: Run, worker: tuple[subprocess.Popen[bytes], Rest], configs: dict[str, Any], expected: set[str]) -> None:
    for name in (*configs, "chains", "plain"):
        worker[1].wait_for_states(name, "RUNNING", "RUNNING")
    run.work(*worker, configs)
    assert run.output() == expected, sorted(run.output() ^ expected)


def connectors_of_0_2_0(site: Site) -> None:
    run, configs, expected = load(site, "19791f09")
    process, rest = site.worker("milena", run.bootstrap, "workers", JSON)
    names = [*configs, "chains", "plain"]
    for name in names:
        wait_for_step(rest, name, "milena.output.version=2")
    assert not run.output()
    for name in names:
        is_object_sink = name.startswith(("objects", "plain"))
        patch(rest, name, {"milena.output.version": "2"} | ({"store.dialect": "original"} if is_object_sink else {}))
    for name in (name for name in names if name.startswith(SOURCES)):
        wait_for_step(rest, name, "record.format=debezium")
        patch(rest, name, {"record.format": "debezium"})
    finish(run, (process, rest), configs, expected)


def connectors_of_0_3_0(site: Site) -> None:
    """The stamps of its sinks show their output, so only the sources stop."""
    run, configs, expected = load(site, "afcace05")
    process, rest = site.worker("milena", run.bootstrap, "workers", JSON)
    for name in (name for name in (*configs, "chains") if name.startswith(SOURCES)):
        wait_for_step(rest, name, "milena.output.version=2")
        patch(rest, name, {"milena.output.version": "2"})
    for name in ("sql0", "sql1", "sql2"):
        until("the option", lambda name=name: rest.call("GET", f"/connectors/{name}/config")[1].get("inexact.fields") == "*")  # type: ignore[misc]
    finish(run, (process, rest), configs, expected)


CHECKS: dict[str, Callable[[Site], None]] = {check.__name__: check for check in (connectors_of_0_2_0, connectors_of_0_3_0)}
