// The page for cluster links.

import { it } from "node:test";
import { expectRows, inspect, page, see } from "../support/browser";
import { Cluster, embeddedConsole } from "../support/cluster";
import { file, Milena, run } from "../support/process";

export function links(): void {
  it("shows the lag of a link, and why a copy has stopped", async (test) => {
    const cluster = await Cluster.get();
    const config = file("target", "listeners=PLAINTEXT://127.0.0.1:0", "log.dirs=target-data", "metrics.listener=");
    const server = new Milena("server", config, ...embeddedConsole());
    test.after(() => server.kill());
    await page.goto(`${await server.printed(/console_started url=(\S+)\n/)}/links`);
    await see("No cluster links");
    const target = ["--bootstrap-server", await server.printed(/listening listener=PLAINTEXT address=(\S+)\n/)];
    for (const topic of ["linked-a", "linked-b"]) await cluster.createTopic(topic);
    await run(["link", "create", "old", "--source-bootstrap-server", cluster.bootstrap, "--topics", "linked-.*", ...target]);
    await run(["link", "pause", "old", ...target]);
    await cluster.tool("produce linked-a", [], "1\n2\n3\n");
    await cluster.tool("topics --delete --topic linked-b");
    await expectRows("Topics of old", [/^linked-b\s+Stopped/, /^linked-a\s+1\s+3\s/]);
    await see("the topic is deleted in the source");
    await see("Obstacle (stopped):");
    await inspect("links");
    await page.getByRole("link", { name: "linked-a" }).click();
    await see("Read-only copy of link old");
    await page.goto(cluster.url);
  });
}
