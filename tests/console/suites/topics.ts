// Creating, configuring, listing and deleting topics.

import assert from "node:assert/strict";
import { it } from "node:test";
import { act, click, dialog, expectRows, fill, follow, inspect, page, rows, see } from "../support/browser";
import { Cluster, orders } from "../support/cluster";

export function topics(): void {
  it("creates a topic after showing the broker's refusal", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/topics`);
    await act("Create topic", { Name: "payments", Partitions: "4", "Replication factor": "9", Retention: "1 day" }, "Create");
    await see("INVALID_REPLICATION_FACTOR", dialog());
    await inspect("topic-create");
    await fill({ "Replication factor": "3", "Other options": "max.message.bytes = 5kB\n" });
    await click("Create");
    await see("The topic is empty");
    await inspect("topic-empty");
    await cluster.expectOutput("topics --describe --topic payments", /PartitionCount: 4\s+ReplicationFactor: 3.*retention.ms=86400000/);
    await cluster.expectOutput("topics --describe --topic payments", /max.message.bytes=5000\b/);
  });

  it("changes and removes an option, and adds partitions", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/topics/payments/configuration`);
    await act("Edit retention.ms", { Value: "soon" }, "Save");
    await see("INVALID_CONFIG", dialog());
    await fill({ Value: "2h" });
    await click("Save");
    await see("2 h");
    await inspect("topic-configuration");
    await act("Edit max.message.bytes", { "Remove the override and use the default": true }, "Save");
    await cluster.expectOutput("configs --describe --topic payments", /are:\s+retention.ms=7200000[^\n]*\s*$/);
    await follow("Partitions");
    await act("Add partitions", { "New total": "6" }, "Add partitions");
    await expectRows("Partitions", 6);
    await inspect("topic-partitions");
  });

  it("deletes records and then the topic, only after its name is typed", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("scratch");
    await cluster.produce("scratch", orders(3));
    await page.goto(`${cluster.url}/topics/scratch`);
    await expectRows("Records", 3);
    await act("Delete records", { "Type its name to confirm": "scratch" }, "Delete records");
    await see("The topic is empty");
    await click("Delete topic");
    await fill({ "Type its name to confirm": "scratc" });
    assert(await dialog().getByRole("button", { name: "Delete topic" }).isDisabled());
    await inspect("topic-delete");
    await fill({ "Type its name to confirm": "scratch" });
    await click("Delete topic");
    await page.waitForURL("**/topics");
    await cluster.expectOutput("topics --list", /^(?![\s\S]*scratch)/);
  });

  it("pages and filters a long list", async () => {
    const { url } = await Cluster.get();
    const names = Array.from(
      { length: 55 },
      (_, index) => `sensor.${String(index).padStart(2, "0")}${index === 1 ? ".long".repeat(45) : ""}`,
    );
    const created = await Promise.all(
      names.map((name) => page.request.post(`${url}/api/topic/create?name=${name}`, { data: { replicationFactor: 1 } })),
    );
    assert(created.every((response) => response.ok()));
    await page.goto(`${url}/topics?q=SENSOR`);
    await see("1–50 of 55");
    await inspect("topics");
    await click("Next");
    await expectRows("Topics", 5);
    await page.reload();
    await see("sensor.54", rows("Topics"));
    await fill({ "Filter topics": "paym" });
    await expectRows("Topics", [/^payments\s+Healthy\s+6\s+3\s+0/]);
    await Promise.all(names.map((name) => page.request.delete(`${url}/api/topic/delete?name=${name}`)));
  });
}
