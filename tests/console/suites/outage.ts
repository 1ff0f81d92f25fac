// What the pages say when a broker, and then the whole cluster, is down.

import { it } from "node:test";
import { act, expectRows, inspect, page, rows, see } from "../support/browser";
import { Cluster, orders, startConsole } from "../support/cluster";

export function outage(): void {
  it("names an offline broker, its partitions and the group that they stall", async () => {
    const cluster = await Cluster.get();
    await Promise.all([cluster.createTopic("fragile", "--replica-assignment 3,1"), cluster.createTopic("stuck", "--replica-assignment 1")]);
    await cluster.createTopic("stranded", "--replica-assignment 2");
    await cluster.produce("fragile", orders(20));
    await cluster.tool("consume --topic fragile --group shipping --from-beginning --max-messages 20");
    await cluster.killNode(3);
    await page.goto(cluster.url);
    await see("Broker 3 is offline");
    await see("Offline", rows("Unhealthy partitions").filter({ hasText: "fragile" }));
    await inspect("overview-degraded");
    await page.goto(`${cluster.url}/groups/shipping`);
    await see("No broker leads fragile-0");
    await inspect("group-offline");
    await page.goto(`${cluster.url}/topics/fragile`);
    await see("Offline partitions are left out");
    await see("order-", rows("Records"));
    await inspect("topic-offline");
  });

  it("lists and stops a reassignment that cannot finish", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/reassignments`);
    await act("Move a partition", { Topic: "stuck", Replicas: "3" }, "Move");
    await expectRows("Reassignments", [/^stuck\s+0\s+3\s+3\s+1/]);
    await inspect("reassignments");
    await act("Stop stuck-0", {}, "Stop the move");
    await see("No partitions are moving");
  });

  it("does not trust the metadata once the quorum is lost", async () => {
    const cluster = await Cluster.get();
    // Node 3 is down already, so no controller remains to fence broker 2.
    await cluster.killNode(2);
    await page.goto(cluster.url);
    await see("1 of 3");
    await see(/^Unavailable$/);
    await see("Broker 2 is offline");
    await inspect("overview-quorum-lost");
    await page.goto(`${cluster.url}/topics`);
    await see("1 offline", rows("Topics").filter({ hasText: "stranded" }));
  });

  it("shows why the cluster is unreachable", async () => {
    const cluster = await Cluster.get();
    const { url } = await startConsole(["--bootstrap-server", cluster.bootstrap], "default.api.timeout.ms=2000");
    await page.goto("about:blank");
    await cluster.killNode(1);
    await page.goto(`${url}/topics`);
    await see("The cluster is unreachable");
    await see("Connection refused");
    await see("Could not load this");
    await inspect("unreachable");
  });
}
