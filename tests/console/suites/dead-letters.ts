// Finding, reading and replaying dead letters.

import assert from "node:assert/strict";
import { it } from "node:test";
import { act, click, expectRows, fill, follow, inspect, page, rows, see } from "../support/browser";
import { Cluster, MARKUP, orders } from "../support/cluster";
import { directory } from "../support/process";

export function deadLetters(): void {
  it("finds a sink's dead letter and replays it without the cause headers", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("readings");
    await cluster.produce("readings", [["unit:celsius", "sensor-1", "not json"]]);
    const data = {
      "connector.class": "FileStreamSink",
      topics: "readings",
      file: `${directory}/readings.txt`,
      "value.converter": "JsonConverter",
      "errors.tolerance": "all",
      "errors.deadletterqueue.topic.name": "readings.dead",
      "errors.deadletterqueue.context.headers.enable": "true",
    };
    assert((await page.request.post(`${cluster.url}/api/connector/config?name=archive`, { data })).ok());
    await page.goto(`${cluster.url}/dead-letters`);
    await expectRows("Dead-letter topics", [/^readings.dead\s+connector archive\s+1$/]);
    await inspect("dead-letters");
    await follow("readings.dead");
    await expectRows("Records", [/sensor-1.*JSON.*readings-0 @ 0\s+archive/is]);
    await act("Replay offset 0 of partition 0", {}, "Replay");
    await see("Replayed as offset 1 of readings-0");
    const replayed = await cluster.tool(
      "consume --topic readings --partition 0 --offset 1 --max-messages 1 --formatter-property print.headers=true",
    );
    assert.equal(replayed, "unit:celsius\tnot json\n");
  });

  it("refuses a record that names a connector but is not in its dead-letter topic", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("forged");
    const cause = { topic: "readings", partition: 0, offset: 0, "connector.name": "archive" };
    const headers = Object.entries(cause).map(([name, value]) => `__connect.errors.${name}:${value}`);
    await cluster.produce("forged", [[headers.join(), "sensor-1", "forged"]]);
    const response = await fetch(`${cluster.url}/api/dead-letters/replay?name=forged&partition=0&offset=0`, { method: "POST" });
    assert.match(await response.text(), /forged is not the dead-letter topic of connector/);
    assert.equal(response.status, 400);
  });

  it("shows a share group's dead letters, members and lag, and resets its offsets", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("mail");
    await cluster.createTopic("mail.dead", "--partitions 1 --config errors.deadletterqueue.group.enable=true");
    await cluster.tool(
      "configs --alter --group mailers --add-config share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=mail.dead",
    );
    await cluster.expectOutput("configs --describe --group mailers", /mail.dead/);
    await cluster.produce("mail", orders(2));
    const consumer = cluster.background("share-consume --topic mail --group mailers --reject");
    await page.goto(`${cluster.url}/dead-letters`);
    await see("group mailers", rows("Dead-letter topics").filter({ hasText: /[2-9]$/ }));
    await follow("mail.dead");
    await see("mail-0 @ 1", rows("Records"));
    await page.goto(`${cluster.url}/groups?q=mailers`);
    await expectRows("Groups", [/^mailers\s+Stable\s+Share\s+mail\s+1\s+0/]);
    consumer.child.kill("SIGTERM");
    await consumer.exitCode();
    await follow("mailers");
    await see("Empty");
    await act("Reset offsets", {}, "Preview");
    await fill({ "Replace the current offsets with these": true });
    await click("Reset offsets");
    await expectRows("Partitions", [/\s0\s+2\s+2\s/]);
    await see("Stalled: no members");
    await inspect("group-share");
  });

  it("replays the original of a dead letter that has only KIP-1191's headers", async () => {
    const cluster = await Cluster.get();
    await Promise.all([cluster.createTopic("jobs"), cluster.createTopic("dlq.jobs")]);
    await cluster.produce("jobs", [["", "job-1", "resize"]]);
    await cluster.tool("configs --alter --group workers --add-config errors.deadletterqueue.topic.name=dlq.jobs");
    await cluster.expectOutput("configs --describe --group workers", /dlq.jobs/);
    await cluster.tool("share-groups --reset-offsets --group workers --topic jobs --to-latest --execute");
    const cause = { topic: "jobs", partition: 0, offset: 0, group: "workers", "delivery.count": 5, message: MARKUP };
    const headers = Object.entries(cause).map(([name, value]) => `__dlq.errors.${name}:${value}`);
    await cluster.produce("dlq.jobs", [[headers.join(), "NULL", "NULL"]]);
    await page.goto(`${cluster.url}/dead-letters`);
    await fill({ "Another topic": "dlq.jobs" });
    await click("Open");
    await expectRows("Records", [/<img src.*jobs-0 @ 0\s+workers\s+5/s]);
    await inspect("dead-letter-topic");
    await act("Replay offset 0 of partition 0", {}, "Replay");
    await see("Replayed as offset 1 of jobs-0");
    assert.equal(await cluster.tool("consume --topic jobs --partition 0 --offset 1 --max-messages 1"), "resize\n");
  });
}
