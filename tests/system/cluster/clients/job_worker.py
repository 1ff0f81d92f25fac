"""A confluent-kafka worker for work_queues.py: job_worker.py BOOTSTRAP QUEUE [OPTION=VALUE]..."""
import sys
import time

from confluent_kafka import ShareConsumer


def work(bootstrap: str, queue: str, *options: str) -> None:
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": queue, **dict(option.split("=") for option in options)})
    consumer.subscribe([queue])
    while True:
        for message in consumer.poll(1.0):
            if message.error():
                print(message.error(), file=sys.stderr)
                continue
            name, seconds = message.value().decode().split()
            print("start", name, flush=True)
            time.sleep(float(seconds))
            print("done", name, flush=True)


if __name__ == "__main__":
    work(*sys.argv[1:])
