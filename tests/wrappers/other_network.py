"""An application in another network namespace, as in a container, uses the fixture's broker and registry through a crash.

Run it under `unshare --net`, so that the link between the two namespaces is not part of the machine's network.
"""
import json
import os
import socket
import subprocess
import sys
import urllib.request

from confluent_kafka import Consumer, Producer
from milena_kafka import Broker

HOST = "10.78.0.1"
TIMEOUT = 90
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def call(url: str, body: dict[str, str] | None = None) -> list[str]:
    """Returns the elements or the keys of the response."""
    request = urllib.request.Request(url, json.dumps(body).encode() if body else None, {"Content-Type": "application/json"})
    return list(json.load(HTTP.open(request, timeout=TIMEOUT)))


def run_application() -> None:
    """For each line of input, it registers a schema, sends a record, and prints what it reads back. It keeps its clients."""
    print("started", flush=True)
    servers, registry = input().split()
    subprocess.run(["ip", "-batch", "-"], input="address add 10.78.0.2/24 dev eth0\nlink set eth0 up", text=True, check=True)
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True})
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    for line in sys.stdin:
        name = line.strip()
        call(f"{registry}/subjects/{name}/versions", {"schema": json.dumps({"type": "record", "name": name, "fields": []})})
        producer.produce("orders", name)
        assert producer.flush(TIMEOUT) == 0
        record = consumer.poll(TIMEOUT)
        assert record is not None and record.error() is None, record
        consumer.commit(asynchronous=False)
        print((record.value() or b"").decode(), *sorted(call(f"{registry}/subjects")), flush=True)
    consumer.close()


def main() -> None:
    assert [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en"))] == [], "run it under `unshare --net`"
    command = ["unshare", "--net", sys.executable, __file__, "application"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as application:
        assert application.stdin and application.stdout and application.stdout.readline() == "started\n"
        assert os.readlink(f"/proc/{application.pid}/ns/net") != os.readlink("/proc/self/ns/net")
        links = ["link set lo up", f"link add name host0 up type veth peer name eth0 netns {application.pid}"]
        subprocess.run(["ip", "-batch", "-"], input="\n".join([*links, f"address add {HOST}/24 dev host0"]), text=True, check=True)
        with Broker(host=HOST, registry_port=8081, topics=["orders"]) as kafka:
            application.stdin.write(f"{kafka.bootstrap_servers} http://{HOST}:8081\ntea\n")
            assert application.stdout.readline() == "tea tea\n"
            kafka.crash_and_restart()
            application.stdin.write("milk\n")
            assert application.stdout.readline() == "milk milk tea\n"
            application.stdin.close()
            assert application.wait(TIMEOUT) == 0


if __name__ == "__main__":
    run_application() if sys.argv[1:] == ["application"] else main()
