"""Rebalances, outages, SIGTERM, and the memory of many instances."""

import re
import resource
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from proxies import Http, Instance, Node, Site, standalone, until

HEARTBEAT = ("-X", "heartbeat.interval.ms=200")


def wait_for_shares(members: list[Instance], partitions: int) -> None:
    def is_shared() -> bool:
        shares = [[it["partition"] for it in member.call("GET", "/assignments").expect()["partitions"]] for member in members]
        return all(shares) and sorted(index for share in shares for index in share) == list(range(partitions))

    until("each partition to have one owner", is_shared)


def rebalances(site: Site) -> None:
    node = Node(site, {"http.proxy.client.heartbeat.interval.ms": 200})
    node.tool("topics create jobs -p 2")
    node.http.produce("jobs", *range(100, 200), partition=0).expect()
    worker = node.http.instance("g", "worker", "jobs")
    assert worker.values("timeout=30000&max_bytes=7") == [100, 101]
    started = time.monotonic()
    assert [worker.values("timeout=30000&max_bytes=1") for _ in range(20)] == [[value] for value in range(102, 122)]
    assert time.monotonic() - started < 5, "a fetch with max_bytes has waited behind a long poll"

    visitor = node.http.instance("g", "visitor", "jobs")
    wait_for_shares([worker, visitor], 2)
    assert worker.values("timeout=30000&max_bytes=1") == [122]
    # The confirmed response had the position of the partition that has moved, too.
    until("the commit for the kept partition", lambda: worker.committed("jobs") == 22)
    visitor.call("DELETE").expect(204)
    wait_for_shares([worker], 2)
    assert worker.values("timeout=30000&max_bytes=1") == [123]
    paired_topics(node)
    share_a_group(node, standalone(site, node.bootstrap, *HEARTBEAT, "-X", "partition.assignment.strategy=range")[1])


def paired_topics(node: Node) -> None:
    """Instances with several topics get equal partitions of each, and keep their positions in those that stay with them."""
    topics = ("orders", "payments")
    node.tool("topics create orders payments -p 3")
    for partition in range(3):
        node.http.produce("orders", partition, partition=partition).expect()
    first = node.http.instance("pairs", "first", *topics, **{"auto.commit.enable": "false"})
    seen: list[int] = []
    until("three records", lambda: seen.extend(first.values("timeout=500")) or len(seen) == 3)
    members = [first, node.http.instance("pairs", "second", *topics)]

    def shares(topic: str) -> list[list[int]]:
        lists = [member.call("GET", "/assignments").expect()["partitions"] for member in members]
        return [sorted(it["partition"] for it in partitions if it["topic"] == topic) for partitions in lists]

    until("each partition to have one owner", lambda: all(sorted(map(len, shares(topic))) == [1, 2] for topic in topics))
    assert shares("orders") == shares("payments")
    assert first.values("timeout=2000") == [], "the instance has returned to the group's offsets"


def share_a_group(node: Node, eager: Http) -> None:
    """The group changes to an eager assignor and back, and each record reaches one member."""
    node.tool("topics create shared -p 3")
    members: list[Instance] = []
    for step, proxy in enumerate([node.http, eager, eager, None, None]):
        if proxy:
            members.append(proxy.instance("mixed", str(step), "shared"))
        else:
            members.pop().call("DELETE").expect(204)
        wait_for_shares(members, 3)
        for partition in range(3):
            node.http.produce("shared", [step, partition], partition=partition).expect()
        seen: list[list[int]] = []
        deadline = time.monotonic() + 60
        while len(seen) < 3 and time.monotonic() < deadline:
            seen += [value for member in members for value in member.values("timeout=100") if value[0] == step]
        assert sorted(seen) == [[step, partition] for partition in range(3)], seen


def outage(site: Site) -> None:
    node = Node(site)
    _, proxy = standalone(site, node.bootstrap, "-X", "request.timeout.ms=8000", "-X", "delivery.timeout.ms=8000")
    proxy.produce("t", 1).expect()
    member = proxy.instance("g", "a", "t")
    assigned = proxy.instance("h", "a")
    assigned.call("POST", "/assignments", {"partitions": [{"topic": "t", "partition": 0}]}).expect(204)
    assert member.values() == assigned.values() == [1] and member.values("timeout=0") == []
    proxy.call("GET", "/health").expect()
    node.process.kill()
    node.process.wait()
    time.sleep(2)
    until("an unhealthy proxy", lambda: proxy.call("GET", "/health").status == 503)
    late = proxy.instance("late", "a", "t")
    with ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(instance.fetch, "timeout=0") for instance in (member, assigned, late)]
        for call in [*calls, pool.submit(proxy.call, "POST", "/webhooks/t", b"0")]:
            call.result().expect(503, 50003)
    node.start()
    until("an empty fetch", lambda: assigned.fetch("timeout=0").text == "[]")
    until("a healthy proxy", lambda: proxy.call("GET", "/health").status == 200)


def stopping(site: Site) -> None:
    node = Node(site)
    for process, proxy in (standalone(site, node.bootstrap), (node.process, node.http)):
        proxy.produce("t", 1).expect()
        instance = proxy.instance("g", "a", "empty")
        with ThreadPoolExecutor() as pool, socket.create_connection(("127.0.0.1", proxy.port), 30) as upload:
            waiting = pool.submit(instance.values, "timeout=60000")
            upload.sendall(b"POST /webhooks/t HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n1")
            time.sleep(1)
            process.send_signal(signal.SIGTERM)
            assert waiting.result(8) == []
            upload.sendall(b"2")
            assert upload.recv(1000).startswith(b"HTTP/1.1 200")
        assert process.wait(30) == 0


def memory(site: Site) -> None:
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    node = Node(site, {"registry.listener": ""})
    node.tool("topics create events -p 6")
    for partition in range(6):
        node.http.produce("events", *["x" * 250] * 5000, partition=partition).expect()
    instances = [node.http.instance(f"g{number}", "a", "events") for number in range(1000)]
    for callers, max_bytes in ((16, 3000), (1000, 3000), (1000, 4 << 20)):
        started = time.monotonic()
        with ThreadPoolExecutor(callers) as pool:
            assert all(pool.map(Instance.values, instances, [f"timeout=60000&max_bytes={max_bytes}"] * 1000))
        status = Path(f"/proc/{node.process.pid}/status").read_text()
        peak, code = (int(re.findall(rf"{name}:\s+(\d+)", status)[0]) >> 10 for name in ("VmHWM", "RssFile"))
        print(f"  {callers} callers, max_bytes={max_bytes}: {time.monotonic() - started:.0f} s; peak {peak} MiB, including {code} of code")
        assert peak <= 256
