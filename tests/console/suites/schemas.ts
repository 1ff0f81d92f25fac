// The schema pages, and decoded records.

import assert from "node:assert/strict";
import { it } from "node:test";
import { act, click, dialog, expectRows, fill, follow, inspect, page, see } from "../support/browser";
import { Cluster, embeddedConsole, startConsole } from "../support/cluster";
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
    await page.getByText(/^[1-9]\d* lines added, \d+ lines? removed\.$/).waitFor();
    await inspect("schema");
    await page.goto(`${url}/topics/orders`);
    await expectRows("Records", 2);
    await see('{"id":1}');
    await fill({ Filter: 'value.note == "urgent"' });
    await page.keyboard.press("Enter");
    await expectRows("Records", [/"id":2/]);

    const cutOff = await startConsole(["-b", bootstrap, "--registry-url", "http://127.0.0.1:1"]);
    test.after(() => cutOff.command.kill());
    await page.goto(`${cutOff.url}/topics/orders`);
    await fill({ Filter: "value.id == 2" });
    await page.keyboard.press("Enter");
    await see("2 records could not be decoded");
    await see("No match among the decoded records");
    await inspect("records-undecoded");

    await page.goto(`${url}/topics/orders?record=0-0`);
    await click("Edit and resend");
    await fill({ Value: '{"id": "x"}' });
    await click("Resend");
    await see("expected long");
    await fill({ Value: '{"id": 3}' });
    await click("Resend");
    await expectRows("Records", [/Avro, ID 1\s*\{"id":3\}/, /ID 2/, /ID 1/]);

    await page.goto(`${url}/topics`);
    await expectRows("Topics", [/^orders/]);
    await run(["topics", "alter", "_schemas", "-c", "cleanup.policy=delete", "-b", bootstrap]);
    await page.goto(url);
    await see("retention would delete schemas");
    await see("Degraded");
    await inspect("overview-registry");
    await page.goto((await Cluster.get()).url);
  });

  it("edits a schema that has references, and produces from a template", async (test) => {
    const options = ["listeners=PLAINTEXT://127.0.0.1:0", "log.dirs=proto-data", "metrics.listener=", "registry.listener=127.0.0.1:0"];
    const server = new Milena("server", file("proto", ...options), ...embeddedConsole());
    test.after(() => server.kill());
    const url = await server.printed(/console_started url=(\S+)\n/);
    const bootstrap = await server.printed(/listening listener=PLAINTEXT address=(\S+)\n/);
    const registry = await server.printed(/registry_started url=(\S+)\n/);
    file("money.proto", 'syntax = "proto3"; message Money { int64 cents = 1; }');
    const bill = (more: string) => `syntax = "proto3"; import "money.proto"; message Other {} message Bill { Money total = 1; ${more}}`;
    await run(["schemas", "register", "bills-value", file("bill.proto", bill("")), "--registry", registry]);
    await page.goto(`${url}/schemas/bills-value`);
    await click("New version");
    assert.match(await dialog().getByLabel("Schema", { exact: true }).inputValue(), /^import "money.proto";$/m);
    assert.equal(await dialog().getByLabel("Subject 1").inputValue(), "money.proto");
    await inspect("schema-references");
    await fill({ Schema: bill("string note = 2; ") });
    await click("Register");
    await see("string note = 2;", page.locator("pre.schema"));
    await expectRows("References", [/^money.proto\s+money.proto\s+1/]);

    await run(["topics", "create", "bills", "-p", "1", "-b", bootstrap]);
    await page.goto(`${url}/topics/bills`);
    await act("Produce", { Message: "Bill" }, "Insert template");
    await inspect("produce-template");
    await click("Produce");
    await expectRows("Records", [/\+05:30.*"total":\{"cents":0\},"note":""/s]);
    await inspect("records-zone");
    await page.goto((await Cluster.get()).url);
  });

  it("creates, checks and deletes schemas, and produces and filters with them", async (test) => {
    const options = ["listeners=PLAINTEXT://127.0.0.1:0", "log.dirs=bills-data", "metrics.listener=", "registry.listener=127.0.0.1:0"];
    const server = new Milena("server", file("bills", ...options), ...embeddedConsole());
    test.after(() => server.kill());
    const url = await server.printed(/console_started url=(\S+)\n/);
    const bootstrap = await server.printed(/listening listener=PLAINTEXT address=(\S+)\n/);
    const registry = await server.printed(/registry_started url=(\S+)\n/);
    const total = { name: "total", type: { type: "bytes", logicalType: "decimal", precision: 9, scale: 2 } };
    const at = { name: "at", type: { type: "long", logicalType: "timestamp-millis" } };
    const bill = (...more: object[]) => JSON.stringify({ type: "record", name: "Bill", fields: [total, at, ...more] });
    await page.goto(`${url}/schemas`);
    await act("Create schema", { Subject: "bills-value", Schema: bill() }, "Register");
    await see("bills-value has the schema with ID 1.");
    await click("New version");
    await fill({ Schema: bill({ name: "note", type: "string" }) });
    await click("Check");
    await see("needs a default", dialog());
    await inspect("schema-check");
    await fill({ Schema: bill({ name: "note", type: "string", default: "" }) });
    await click("Check");
    await see("valid and compatible", dialog());
    await click("Register");
    await act("Delete version 2", { "Type its name to confirm": "bills-value" }, "Delete version");
    await see("Deleted version 2 of bills-value.");

    await run(["topics", "create", "bills", "-p", "1", "-b", bootstrap]);
    await page.goto(`${url}/topics/bills`);
    await act("Produce", { Value: '{"total": "9.999", "at": 0}' }, "Produce");
    await see(/field total: expected a decimal/i, dialog());
    await fill({ "Value format": "Text" });
    await see("cannot read plain text", dialog());
    await fill({ Value: '{"total": "99.50", "at": 0}', "Value format": "JSON as Avro, ID 1" });
    await click("Produce");
    await expectRows("Records", [/Avro, ID 1.*"1970-01-01T00:00:00Z"/]);
    await act("Produce", { Value: '{"total": 100.5, "at": "2024-05-06T19:30:00+02:00"}' }, "Produce");
    await expectRows("Records", 2);
    const consumed = await run(["consume", "bills", "--to-end", "--decode", "-b", bootstrap, "--registry", registry]);
    assert.equal(consumed, '{"total":"99.50","at":0}\n{"total":"100.50","at":1715016600000}\n');
    const filters = ["value.total > 100", "value.total <= 100", "value.at > 2024-05-06T18:00:00+02:00", "value.at < 1000"];
    for (const [index, filter] of filters.entries()) {
      await fill({ Filter: filter });
      await page.keyboard.press("Enter");
      await expectRows("Records", [index % 2 ? /99\.50/ : /100\.50/]);
    }
    await page.goto(`${url}/schemas/bills-value`);
    await act("Delete subject", { "Type its name to confirm": "bills-value" }, "Delete subject");
    await see("No schemas yet");
    await page.goto((await Cluster.get()).url);
  });
}
