// The clients of the cluster and of a topic, and a group's rebalances.

import { it } from "node:test";
import { expectRows, follow, inspect, page, see } from "../support/browser";
import { Cluster, MARKUP } from "../support/cluster";

export function onCall(): void {
  it("lists the clients of a topic and of the cluster, with their IDs as text", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("parcels");
    await page.goto(`${cluster.url}/topics/parcels/clients`);
    await see("No client is listed");
    await see("Earlier clients are unknown");
    await cluster.tool("produce parcels -X", [`client.id=parcel-${MARKUP}`], "parcel\n".repeat(100));
    await cluster.tool("consume parcels --group couriers --from-beginning --max-messages 100 -X client.id=parcel-courier");
    await page.goto(`${cluster.url}/topics/parcels/clients?q=injected`);
    await expectRows("Clients", [/^parcel-<img.*milena-client.*ANONYMOUS\s+127\.0\.0\.1\s+Left.*(Now|ago)\s+–$/s]);
    await page.goto(`${cluster.url}/topics/parcels/clients`);
    await expectRows("Clients", 2);
    await inspect("topic-clients");
    for (const [order, first, second] of [
      ["Sort by client ID", /^parcel-<img/, /^parcel-courier/],
      ["Most bytes out first", /^parcel-courier/, /^parcel-<img/],
    ] as const) {
      await page.getByLabel("Order").selectOption({ label: order });
      await expectRows("Clients", [first, second]);
    }
    await follow("Partitions");
    await expectRows("Partitions", [/\s0\s+100\s+[1-9][\d.]* K?i?B\s/]);
    await page.goto(`${cluster.url}/clients?q=parcel-courier`);
    await expectRows("Clients", [/^parcel-courier.*–\s+parcels$/s]);
    await page.goto(`${cluster.url}/clients`);
    await see("on broker 3");
    await inspect("clients");
  });

  it("names the member behind each rebalance", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/groups/couriers`);
    await follow("Rebalances");
    await expectRows("Rebalances", [/member_left\s+parcel-courier.*127\.0\.0\.1/s, /member_joined\s+parcel-courier/]);
    await inspect("group-rebalances");
  });
}
