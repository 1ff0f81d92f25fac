"""Measures the proxy with records of 1 KiB. The figures mean something only with an optimized binary."""

import http.client
import json
import re
import resource
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from proxies import Http, Node, Site, broker, standalone

SECONDS = 5
VALUE = "x" * 1022


def rate(proxy: Http, clients: int, records: int) -> float:
    """Records per second from `clients` connections that each send requests of `records`."""
    body = json.dumps({"records": [{"value": VALUE}] * records}).encode()

    def send(_: int) -> int:
        connection, sent = http.client.HTTPConnection("127.0.0.1", proxy.port), 0
        while time.monotonic() < started + SECONDS:
            connection.request("POST", "/topics/speed", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            assert response.read() and response.status == 200
            sent += records
        return sent

    started = time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        return sum(pool.map(send, range(clients))) / (time.monotonic() - started)


def speed(site: Site) -> None:
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    metrics = f"127.0.0.1:{broker.free_port()}"
    node = Node(site, {"metrics.listener": metrics, "registry.listener": ""})
    node.tool("topics create speed -p 6")

    def journal_writes() -> float:
        text = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{metrics}/metrics").read().decode()
        return float(re.findall(r"^milena_journal_write_seconds_count\S* (\S+)", text, re.MULTILINE)[0])

    line = "producer-perf --topic speed --num-records 600000 --record-size 1024 --throughput -1"
    print(f"  milena producer-perf: {node.tool(line)[-1]}")
    print(f"  8 clients with 100 records a request: {rate(node.http, 8, 100):.0f} records/s")
    before = journal_writes()
    single = rate(node.http, 64, 1)
    shared = single * SECONDS / (journal_writes() - before)
    print(f"  64 clients with 1 record a request: {single:.0f} records/s, {shared:.1f} for each disk write")

    process, proxy = standalone(site, node.bootstrap)
    instances = [proxy.instance(f"g{number}", "a", "speed") for number in range(1000)]
    # An instance joins its group only in a fetch, or once it is idle.
    time.sleep(30)
    assert all(instance.call("GET", "/assignments").json["partitions"] for instance in instances)
    status = Path(f"/proc/{process.pid}/status").read_text()
    now, peak = (int(re.findall(rf"{name}:\s+(\d+)", status)[0]) >> 10 for name in ("VmRSS", "VmHWM"))
    print(f"  1,000 idle instances on a topic with a backlog: {now} MiB resident, at most {peak} MiB")
