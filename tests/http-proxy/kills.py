"""Produces and consumes through `kill -9` of brokers and of the proxy."""

import itertools
import os
import re
import signal
import threading
import time

from proxies import Http, Instance, Site, standalone, until


def produce(http: Http, writer: int, acknowledged: set[str], stopping: threading.Event) -> None:
    for number in itertools.count():
        values = [f"{writer}-{number}-{index}" for index in range(5)]
        if http.produce("t", *values).status == 200:
            acknowledged.update(values)
        if stopping.wait(0.05):
            return


def consume(http: Http, group: str, name: str, seen: set[str], stopping: threading.Event) -> None:
    """The group `manual` commits explicit offsets. After any failure, the caller starts over with a new instance."""
    is_manual = group == "manual"
    for number in itertools.count():
        options = {"name": f"{name}-{number}", "format": "json", "auto.offset.reset": "earliest", "auto.commit.enable": not is_manual}
        instance = Instance(http, f"/consumers/{group}/instances/{name}-{number}")
        http.call("POST", f"/consumers/{group}", options)
        instance.call("POST", "/subscription", {"topics": ["t"]})
        while not stopping.is_set() and (response := instance.fetch("timeout=500&max_bytes=300")).status not in (0, 404, 409):
            records = response.json if response.status == 200 else []
            seen.update(record["value"] for record in records)
            if is_manual and records:
                last = {it["partition"]: {name: it[name] for name in ("topic", "partition", "offset")} for it in records}
                instance.call("POST", "/offsets", {"offsets": list(last.values())})
        if stopping.wait(0.2):
            return


def kills(site: Site) -> None:
    up = site.start([str(site.milena), "cluster", "up", "--port", "0", "--http-proxy-port", "0", "cluster"], "up.log")
    site.stack.callback(up.wait)
    site.stack.callback(up.terminate)
    log = site.directory / "up.log"
    until("the cluster", lambda: "is ready" in log.read_text())
    bootstrap = ",".join(re.findall(r"Node \d: ([\d.:]+),", log.read_text()))
    nodes = [int(number) for number in re.findall(r"process (\d+)", log.read_text())]
    site.tool(bootstrap, "topics create t -p 4 --replication-factor 3")
    assert "t" in Http(int(re.findall(r"HTTP proxy: .*:(\d+)", log.read_text())[0])).call("GET", "/topics").expect()
    flags = ["-X", "session.timeout.ms=6000", "-X", "heartbeat.interval.ms=1000"]
    proxy, http = standalone(site, bootstrap, *flags)
    acknowledged: set[str] = set()
    seen: dict[str, set[str]] = {"automatic": set(), "manual": set()}
    stop_writing, stop_reading = threading.Event(), threading.Event()
    writers = [threading.Thread(target=produce, args=(http, number, acknowledged, stop_writing)) for number in range(3)]
    readers = [threading.Thread(target=consume, args=(http, group, name, seen[group], stop_reading)) for group in seen for name in "ab"]

    def wait_for_progress() -> None:
        wanted = [len(values) + 50 for values in (acknowledged, *seen.values())]
        until("progress", lambda: all(len(values) >= count for values, count in zip((acknowledged, *seen.values()), wanted, strict=True)))

    for thread in writers + readers:
        thread.start()
    try:
        for victim in range(3):
            wait_for_progress()
            os.kill(nodes[victim], signal.SIGKILL)
            time.sleep(victim)
            proxy.kill()
            proxy.wait()
            proxy, _ = standalone(site, bootstrap, *flags, port=http.port)
            wait_for_progress()
            site.start(["env", "-C", f"cluster/node-{victim + 1}", str(site.milena), "server", "server.properties"])
            until("the replicas", lambda: not site.tool(bootstrap, "topics --describe --under-replicated-partitions"))
        stop_writing.set()
        for writer in writers:
            writer.join()
        until("both groups to read every acknowledged record", lambda: all(acknowledged <= values for values in seen.values()))
    finally:
        stop_writing.set()
        stop_reading.set()
        for thread in writers + readers:
            thread.join()
    assert acknowledged <= {line.strip('"') for line in site.tool(bootstrap, "consume t --to-end")}
    print(f"  {len(acknowledged)} records were acknowledged")
