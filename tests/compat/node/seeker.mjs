// The KafkaJS consumers of tests/system/cluster/scenarios/live_seeks.py, which describes their input and output: seeker.mjs BOOTSTRAP.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import kafkajs from "kafkajs";

const kafka = new kafkajs.Kafka({ brokers: process.argv[2].split(","), logLevel: kafkajs.logLevel.NOTHING });

async function run(client, mode) {
  const group = `${client}.${mode}`;
  const consumer = kafka.consumer({ groupId: group });
  consumer.on(consumer.events.CRASH, ({ payload }) => console.log(group, "error", payload.error.message));
  await consumer.connect();
  await consumer.subscribe({ topic: group });
  const eachMessage = async ({ partition, message }) => {
    const fails = String(message.value) === "poison";
    console.log(group, fails ? "failed" : "done", String(partition), message.offset);
    // The client retries a handler that throws.
    if (fails) throw new Error("poison");
    await sleep(1000 * Number(String(message.value)));
    if (mode === "manual") await consumer.commitOffsets([{ topic: group, partition, offset: String(Number(message.offset) + 1) }]);
  };
  await consumer.run({ autoCommit: mode !== "manual", eachMessage });
}

for await (const line of createInterface({ input: process.stdin })) run(...line.split(" "));
process.exit(0);
