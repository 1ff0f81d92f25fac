// The schema pages, and decoded records.

import assert from "node:assert/strict";
import { it } from "node:test";
import { expectRows, fill, follow, inspect, page, see } from "../support/browser";
import { Cluster, embeddedConsole } from "../support/cluster";
import { file, Milena, run } from "../support/process";

function order(name: string, ...more: object[]): string {
  return file(name, JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "long" }, ...more] }));
}

export function schemas(): void {
  it("shows versions with their differences, and decodes records", async (test) => {
    const options = ["listeners=PLAINTEXT://127.0.0.1:0", "log.dirs=schemas-data", "metrics.listener=", "registry.listener=127.0.0.1:0"];
    const server = new Milena("server", file("schemas", ...options), ...embeddedConsole());
    test.after(() => server.kill());
    const url = await server.printed(/console_started url=(\S+)\n/);
    await page.goto(`${url}/schemas`);
    await see("No schemas yet");
    const bootstrap = await server.printed(/listening listener=PLAINTEXT address=(\S+)\n/);
    const target = ["-b", bootstrap, "--registry", await server.printed(/registry_started url=(\S+)\n/)];
    const note = { name: "note", type: "string", default: "<b>none</b>" };
    await run(["produce", "orders", "--value-schema", order("first.avsc"), ...target], '{"id": 1}\n');
    await run(["produce", "orders", "--value-schema", order("second.avsc", note), ...target], '{"id": 2, "note": "urgent"}\n');
    await follow("orders-value");
    await see('"default": "<b>none</b>"');
    await page.getByLabel("Differences from").selectOption("1");
    await see('"name": "note"', page.locator("pre.schema"));
    await page.locator("pre.schema .added", { hasText: '"note"' }).waitFor();
    assert.equal(await page.locator("pre.schema .added", { hasText: '"id"' }).count(), 0);
    await inspect("schema");
    await page.goto(`${url}/topics/orders`);
    await expectRows("Records", 2);
    await see('{"id":1}');
    await fill({ "JSON fields": 'value.note == "urgent"' });
    await page.keyboard.press("Enter");
    await expectRows("Records", [/"id":2/]);
    await page.goto((await Cluster.get()).url);
  });
}
