"""The object store sink under kills and an outage of its store, which is a directory or SeaweedFS."""
import json
import os
import shutil
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Protocol
from xml.etree import ElementTree

from rig import broker, seaweed
from rig.servers import DIRECT, Rest, Site, stop, until

KEY_ID, SECRET_KEY, BUCKET = "sink", "sink-secret", "lake"
KILLS, RECORDS_PER_HOUR = 4, 2000


class Store(Protocol):
    options: Mapping[str, str]

    def objects(self) -> dict[str, str]:
        """The text of each object that a batch job would read, by its path."""

    def interrupt(self, wait: Callable[[], object]) -> None:
        """Makes the store unavailable while `wait` runs."""


class Directory:
    def __init__(self, site: Site) -> None:
        self.root = site.directory / "lake"
        self.root.mkdir()
        self.options: Mapping[str, str] = {"store.url": f"file://{self.root}"}

    def objects(self) -> dict[str, str]:
        return {str(path.relative_to(self.root)): path.read_text() for path in (self.root / "topics").rglob("*") if path.is_file()}

    def interrupt(self, wait: Callable[[], object]) -> None:
        # Moving the directory away would let a running task create it again, so a file takes the place of its staging directory.
        staging = self.root / "_staging"

        def block() -> bool:
            shutil.rmtree(staging, ignore_errors=True)
            staging.touch()
            return staging.is_file()

        until("the directory to be blocked", block)
        wait()
        staging.unlink()


class Seaweed:
    """All of SeaweedFS in one process on loopback. The sink may use only `topics/`, and this script reads anonymously."""

    def __init__(self, site: Site) -> None:
        self.site, self.cache = site, dict[tuple[str, str], bytes]()
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        data, identities = site.directory / "seaweed", site.directory / "identities.json"
        data.mkdir()
        actions = [f"{action}:{BUCKET}/topics/*" for action in ("Read", "Write", "List")]
        sink = {"name": "sink", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}], "actions": actions}
        identities.write_text(json.dumps({"identities": [sink, {"name": "anonymous", "actions": ["Read", "List"]}]}))
        ports = dict(zip(seaweed.PORTS, distinct_ports(len(seaweed.PORTS)), strict=True))
        self.command = seaweed.command(data, identities, ports)
        self.url = f"http://127.0.0.1:{ports['s3.port']}"
        self.options: Mapping[str, str] = {"store.url": self.url, "s3.bucket.name": BUCKET, "s3.retry.backoff.ms": "20"}
        self.options |= {"aws.access.key.id": KEY_ID, "aws.secret.access.key": SECRET_KEY}
        self.process = site.start(self.command, log="seaweed.log")
        filer = f"http://127.0.0.1:{ports['filer.port']}"
        until("the bucket to be created", lambda: fetch(f"{filer}/buckets/{BUCKET}/", "POST") is not None)
        until("the bucket to be served", lambda: fetch(f"{self.url}/{BUCKET}?list-type=2"))

    def objects(self) -> dict[str, str]:
        return {name: content.decode() for name, content in self.contents().items()}

    def contents(self) -> dict[str, bytes]:
        tags = self.tags()
        for name, tag in tags.items() - self.cache.keys():
            url = f"{self.url}/{BUCKET}/{urllib.parse.quote(name)}"
            self.cache[name, tag] = until(name, lambda url=url: fetch(url))  # type: ignore[misc]
        return {name: self.cache[name, tag] for name, tag in tags.items()}

    def tags(self) -> dict[str, str]:
        """The ETag of each object, by its path."""
        found, after = dict[str, str](), ""
        while True:
            query = urllib.parse.urlencode({"list-type": 2, "start-after": after})
            listing = until("a listing", lambda query=query: fetch(f"{self.url}/{BUCKET}?{query}"))  # type: ignore[misc]
            page = ElementTree.fromstring(listing)
            for entry in page.findall("{*}Contents"):
                after = entry.findtext("{*}Key", "")
                found[after] = entry.findtext("{*}ETag", "")
            if page.findtext("{*}IsTruncated") != "true":
                return found

    def interrupt(self, wait: Callable[[], object]) -> None:
        self.process.kill()
        self.process.wait()
        wait()
        self.cache.clear()
        self.process = self.site.start(self.command, log="seaweed.log")


def distinct_ports(count: int) -> list[int]:
    ports = set[int]()
    while len(ports) < count:
        ports.add(broker.free_port())
    return list(ports)


def fetch(url: str, method: str = "GET") -> bytes | None:
    try:
        with urllib.request.build_opener(DIRECT).open(urllib.request.Request(url, method=method), timeout=30) as response:
            return bytes(response.read())
    except OSError:
        return None


class Feeder(threading.Thread):
    """Produces numbered JSON records, whose times advance by an hour every few seconds and are sometimes late."""

    def __init__(self, site: Site, bootstrap: str) -> None:
        super().__init__()
        self.count, self.done = 0, threading.Event()
        produce = [str(site.milena), "produce", "--bootstrap-server", bootstrap, "--topic", "events", "--timeout", "10"]
        keyed = ["--reader-property", "parse.key=true", "--reader-property", "key.separator=|"]
        self.producer = site.stack.enter_context(subprocess.Popen([*produce, *keyed], stdin=subprocess.PIPE, text=True))
        site.stack.callback(self.done.set)

    def run(self) -> None:
        assert self.producer.stdin
        with self.producer.stdin as pipe:
            while not self.done.wait(0.02):
                for number in range(self.count, self.count + 10):
                    pipe.write(f"{number}|{json.dumps({'number': number, 'timestamp': hour_of(number) * 3_600_000})}\n")
                pipe.flush()
                self.count += 10


def hour_of(number: int) -> int:
    return max(0, number // RECORDS_PER_HOUR - (number % 7 == 0))


def survive(site: Site, store: Store) -> None:
    bootstrap = site.broker()
    site.tool(bootstrap, "topics --create --topic events --partitions 3")
    options = {"scheduled.rebalance.max.delay.ms": 0, "session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
    options |= {"consumer.session.timeout.ms": 6000, "consumer.heartbeat.interval.ms": 500}
    sink = {"connector.class": "S3SinkConnector", "topics": "events", "tasks.max": "2", "errors.restart.backoff.max.ms": "1000"}
    sink |= {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false", "timestamp.extractor": "RecordField"}
    sink |= {"partitioner.class": "HourlyPartitioner", "flush.size": "150", "rotate.schedule.interval.ms": "700", **store.options}
    process, rest = site.worker("milena", bootstrap, "workers", options)
    assert rest.call("PUT", "/connectors/lake/config", sink)[0] == 201
    feeder = Feeder(site, bootstrap)
    feeder.start()

    def stored() -> Counter[int]:
        numbers = Counter[int]()
        for path, text in store.objects().items():
            assert text.endswith("\n"), f"{path} is incomplete"
            for number in (json.loads(line)["number"] for line in text.splitlines()):
                assert time.strftime("/year=%Y/month=%m/day=%d/hour=%H/", time.gmtime(hour_of(number) * 3600)) in path
                numbers[number] += 1
        return numbers

    def catch_up() -> None:
        wanted = set(range(max(feeder.count, 1)))
        until("all records so far", lambda: time.sleep(0.5) or stored().keys() >= wanted)

    for _ in range(KILLS):
        victim, (process, rest) = process, site.worker("milena", bootstrap, "workers", options)
        until("tasks on both workers", lambda rest=rest: len(owners(rest)) == 2)  # type: ignore[misc]
        catch_up()
        victim.kill()
    catch_up()
    store.interrupt(lambda: until("the outage in a status", lambda: any("restart 2" in job.get("trace", "") for job in rest.jobs("lake"))))
    feeder.done.set()
    feeder.join()
    catch_up()
    stop(process)
    numbers = stored()
    assert sorted(numbers) == list(range(feeder.count)), "records are missing"
    assert SECRET_KEY not in (site.directory / "workers.log").read_text()
    assert numbers.total() == len(numbers), f"{numbers.total() - len(numbers)} records are stored twice"
    print(f"  {feeder.count} records in {len(store.objects())} objects after {KILLS} kills and an outage, each once")
    replay(site, bootstrap, options, sink, store)


def replay(site: Site, bootstrap: str, options: Mapping[str, object], sink: Mapping[str, str], store: Store) -> None:
    """As after a kill between upload and commit, a task finds its objects in the store. It must not change them."""
    before = store.objects()
    process, rest = site.worker("milena", bootstrap, "workers", options)
    assert rest.call("PUT", "/connectors/lake/stop")[0] == 204
    until("the offsets to be reset", lambda: rest.call("DELETE", "/connectors/lake/offsets")[0] == 200)
    assert rest.call("PUT", "/connectors/lake/config", {**sink, "flush.size": "1000"})[0] == 200
    assert rest.call("PUT", "/connectors/lake/resume")[0] == 202

    def committed() -> int:
        return sum(entry["offset"]["kafka_offset"] for entry in rest.call("GET", "/connectors/lake/offsets")[1]["offsets"])

    end = site.end_offset(bootstrap, "events")
    until("the second copy", lambda: committed() == end)
    stop(process)
    assert before == store.objects(), "an object was replaced or added"


def owners(rest: Rest) -> set[str]:
    return {job["worker_id"] for job in rest.jobs("lake") if "id" in job and job["state"] == "RUNNING"}


def objects_directory(site: Site) -> None:
    survive(site, Directory(site))


def objects_s3(site: Site) -> None:
    survive(site, Seaweed(site))


CHECKS = {check.__name__: check for check in (objects_directory, objects_s3)}
