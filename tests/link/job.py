"""A transactional producer that follows commands on standard input, and answers each with `done` or the name of its error.

usage: job.py ADDRESS TRANSACTIONAL_ID TOPIC TIMEOUT_MS
The commands are `stamp TIMESTAMP` for the later records, `write VALUE...`, `offsets GROUP`, `commit` and `abort`
"""
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TIMEOUT_SECONDS = 120

address, transactional_id, topic, timeout_ms = sys.argv[1:]
options = {"bootstrap.servers": address, "log_level": 0}
producer = Producer({**options, "transactional.id": transactional_id, "transaction.timeout.ms": timeout_ms})
producer.init_transactions(TIMEOUT_SECONDS)
print("done", flush=True)
timestamp = 0
for command, *words in map(str.split, sys.stdin):
    try:
        if command == "stamp":
            timestamp = int(words[0])
        elif command == "write":
            producer.begin_transaction()
            for word in words:
                producer.produce(topic, word, timestamp=timestamp)
            producer.flush(TIMEOUT_SECONDS)
        elif command == "offsets":
            group = Consumer({**options, "group.id": words[0]}).consumer_group_metadata()
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], group, TIMEOUT_SECONDS)
        else:
            (producer.commit_transaction if command == "commit" else producer.abort_transaction)(TIMEOUT_SECONDS)
        print("done", flush=True)
    except KafkaException as error:
        print(error.args[0].name(), flush=True)
