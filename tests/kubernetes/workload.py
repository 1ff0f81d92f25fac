"""The clients that keep running while a scenario disrupts the cluster."""
import contextlib
import ssl
import threading
import time
import urllib.request

from confluent_kafka import Consumer, Producer
from rig.cluster.support import check, wait_for

TOPIC = "orders"


class Workload(contextlib.ExitStack):
    """An idempotent producer, and a group of two consumers."""

    def __init__(self, options: dict[str, str]) -> None:
        super().__init__()
        self.options = options | {"log_level": "0"}
        self.acknowledged: set[bytes] = set()
        self.errors: list[str] = []
        self.read: list[set[bytes]] = [set(), set()]
        self.ends = threading.Event()
        threads = [threading.Thread(target=self.produce), *(threading.Thread(target=self.consume, args=[it]) for it in self.read)]
        for thread in threads:
            thread.start()
            self.callback(thread.join)
        self.callback(self.ends.set)

    def produce(self) -> None:
        producer = Producer(self.options | {"enable.idempotence": True})
        number = 0
        while not self.ends.wait(0.05):
            number += 1
            key = b"%d" % number
            producer.produce(TOPIC, key, key, on_delivery=self.delivered)
            producer.poll(0)
        producer.flush(30)

    def delivered(self, error: object, record: object) -> None:
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged.add(record.value())

    def consume(self, read: set[bytes]) -> None:
        consumer = Consumer(self.options | {"group.id": "billing", "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        while not self.ends.is_set():
            if (record := consumer.poll(0.5)) and not record.error():
                read.add(record.value())
        consumer.close()

    def verify(self, step: str) -> None:
        """Each consumer reads a new record, and the brokers still hold every acknowledged one."""
        wanted = len(self.acknowledged) + 20
        wait_for(f"acknowledgements after {step}", lambda: len(self.acknowledged) >= wanted, 180)
        before = set(self.acknowledged)
        wait_for(f"each consumer to read after {step}", lambda: all((set(read) - before) for read in self.read), 180)
        wait_for(f"the group to read everything after {step}", lambda: before <= self.read[0] | self.read[1], 60)
        reader = Consumer(self.options | {"group.id": f"audit-{time.time()}", "auto.offset.reset": "earliest"})
        reader.subscribe([TOPIC])
        missing = set(before)
        deadline = time.monotonic() + 90
        while missing and time.monotonic() < deadline:
            missing -= {record.value() for record in reader.consume(1000, 0.2)}
        reader.close()
        check(not missing, f"{len(missing)} acknowledged records are missing after {step}")
        check(not self.errors, f"deliveries failed in {step}: {self.errors[:3]}")
        print(f"ok {step}: {len(before)} records", flush=True)


class Requests(contextlib.ExitStack):
    """Requests each URL five times a second, on new connections and without retries. None may fail."""

    def __init__(self, urls: list[str], tls: ssl.SSLContext, authorization: str) -> None:
        super().__init__()
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        self.opener.addheaders = [("Authorization", authorization)]
        self.failures: list[str] = []
        self.count = 0
        self.ends = threading.Event()
        thread = threading.Thread(target=self.repeat, args=[urls])
        thread.start()
        self.callback(thread.join)
        self.callback(self.ends.set)

    def repeat(self, urls: list[str]) -> None:
        while not self.ends.wait(0.2):
            for url in urls:
                self.count += 1
                try:
                    self.opener.open(url, timeout=30).close()
                except OSError as error:
                    self.failures.append(f"{time.strftime('%X')} {url}: {error}")
