// Throughput, brokers, replicas and reassignments.

import { it } from "node:test";
import { act, expectRows, fill, follow, inspect, page, see } from "../support/browser";
import { Cluster } from "../support/cluster";

export function brokers(): void {
  it("charts the throughput of a running producer", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("page-views", "--partitions 3");
    const producer = cluster.background(
      "producer-perf --topic page-views --num-records 100000 --throughput 200 --record-size 500 --command-property linger.ms=200",
    );
    await page.goto(cluster.url);
    await see(/^[1-9]\d+(\.\d)?\/s$/, page.getByRole("region", { name: "Records produced" }));
    await see(/KiB\/s$/, page.getByRole("region", { name: "Written to all replicas" }));
    await see("page-views", page.getByRole("table", { name: "Busiest topics" }));
    await see("Healthy");
    await inspect("overview");
    producer.kill();
  });

  it("moves a replica to another broker", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("moving", "--replica-assignment 1:2");
    await page.goto(`${cluster.url}/brokers`);
    await expectRows("Brokers", [/^Broker 1\s+Online/, /^Broker 2\s+Online/, /^Broker 3\s+Online/]);
    await inspect("brokers");
    await follow("Broker 1");
    await expectRows("Log directories", [/data\s+Online.*free of/s]);
    await inspect("broker");
    await fill({ "Filter by topic": "moving" });
    await expectRows("Replicas", 1);
    await act("Move moving-0", { Replicas: "3, 2" }, "Move");
    await see("No replicas match");
    await cluster.expectOutput("topics --describe --topic moving", /Leader: 3\s+Replicas: 3,2\s/);
  });

  it("elects preferred leaders and changes a broker option", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/reassignments`);
    await act("Move a partition", { Topic: "moving", Replicas: "2 3" }, "Move");
    await cluster.expectOutput("topics --describe --topic moving", /Replicas: 2,3\s/);
    await page.goto(`${cluster.url}/brokers`);
    await act("Elect preferred leaders", {}, "Elect");
    await cluster.expectOutput("topics --describe --topic moving", /Leader: 2\s/);
    await page.goto(`${cluster.url}/brokers/2/configuration?q=log.cleaner.backoff`);
    await act("Edit log.cleaner.backoff.ms", { Value: "20000" }, "Save");
    await expectRows("Options", [/20000 \(20 s\)\s+Override/]);
  });
}
