// Browsing, searching, tailing and producing records.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { it } from "node:test";
import { act, click, dialog, expectRows, fill, fillOptions, inspect, page, rows, see } from "../support/browser";
import { Cluster, MARKUP, orders } from "../support/cluster";
import { eventually } from "../support/process";

const MAX_TAILS = 6;

export function records(): void {
  it("pages through all partitions without gaps or repeats", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("orders", "--partitions 3");
    await cluster.produce("orders", orders(120));
    for (const from of ["oldest", "newest"]) {
      await page.goto(`${cluster.url}/topics/orders?from=${from === "oldest" ? from : ""}`);
      for (const count of [50, 100]) {
        await expectRows("Records", count);
        await click("Load more");
      }
      await see("Reached the end");
      const keys = (await rows("Records").allInnerTexts()).map((row) => /order-\d+/.exec(row)?.[0]);
      assert.deepEqual(
        keys.sort(),
        orders(120)
          .map(([, key]) => key)
          .sort(),
      );
    }
    await page.evaluate(() => scrollTo(0, 0));
    await inspect("records");
  });

  it("searches keys, values and headers", async () => {
    await page.goto(`${(await Cluster.get()).url}/topics/orders`);
    for (const [scope, text, expected] of [
      ["Key", "ORDER-77", [/order-77\s/]],
      ["Value", "order-77", []],
      ["Value", '"id":101,', [/order-101\s/]],
      ["Key", "t42x", []],
      ["Headers", "t42x", [/order-42\s/]],
      ["Everything", "t43x", [/order-43\s/]],
    ] as const) {
      await fillOptions({ "Search for": text, "Search in": scope });
      await click("Search");
      await expectRows("Records", [...expected]);
      await see(expected.length === 0 ? "No records match" : "120 records read");
    }
    await fillOptions({ "Search for": "^order-11[89]$", "Regular expression": true });
    await expectRows("Records", 2);
    await fill({ "Search for": "(" });
    await click("Search");
    await see("unclosed group");
    await inspect("records-invalid-search");
  });

  it("starts at an offset or a local time", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("clock");
    for (const day of [1, 3])
      await cluster.tool(
        `verifiable-producer --topic clock --max-messages 5 --value-prefix ${day} --message-create-time ${Date.UTC(2020, 0, day)}`,
      );
    await page.goto(`${cluster.url}/topics/clock`);
    await fill({ "Start at": "Offset", Offset: "8" });
    await click("Search");
    await expectRows("Records", [/\s3\.3\s/, /\s3\.4\s/]);
    // The browser's time zone is 5:30 ahead of UTC.
    await fill({ "Start at": "Time", "Local time": "2020-01-03T05:29:59" });
    await click("Search");
    await expectRows("Records", 5);
    await see("2020-01-03", rows("Records"));
  });

  it("tails a produced record, whose markup stays text", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("events");
    await page.goto(`${cluster.url}/topics/events?from=live`);
    await see("Waiting for records");
    await inspect("records-live");
    await click("Produce");
    await fill({ Key: MARKUP, Value: `{"html":${JSON.stringify(MARKUP)},"id":9007199254740993,"tags":[]}`, Headers: `<b>=${MARKUP}` });
    await inspect("records-produce");
    await click("Produce");
    await expectRows("Records", [/<img src/]);
    await click("Stop");
    await see("Stopped");
    await click("Open offset 0 of partition 0");
    await see("9007199254740993", dialog());
    await see(MARKUP, rows("Headers"));
    await inspect("record");
    const consumed = await cluster.tool("consume --topic events --from-beginning --max-messages 1 --formatter-property print.key=true");
    assert(consumed.startsWith(`${MARKUP}\t{"html"`));
  });

  it("shows binary, null and 10 MB records in part, and downloads them whole", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("blobs");
    const large = `${"x".repeat(10_000_000)}needle`;
    await cluster.tool("produce --topic blobs --command-property max.request.size=20000000", [], `${large}\n`);
    await page.goto(`${cluster.url}/topics/blobs`);
    await act("Produce", { Value: "!", "Value format": "Base64" }, "Produce");
    await see("not valid Base64", dialog());
    await fill({ Value: Buffer.from([0, 255, 60, 98, 62]).toString("base64") });
    await click("Produce");
    await expectRows("Records", 2);
    await act("Produce", { Key: "gone", "Value format": "Null (tombstone)" }, "Produce");
    await expectRows("Records", [/gone\s+null/, /binary 00 ff 3c 62 3e/, /x…\s+9.5 MiB/]);
    await inspect("records-unusual");
    await page.goto(`${cluster.url}/topics/blobs?q=needle&record=0-0`);
    await see("the first 64 KiB of 9.5 MiB");
    await inspect("record-large");
    const [download] = await Promise.all([page.waitForEvent("download"), dialog().getByRole("link", { name: "Download" }).click()]);
    assert(readFileSync(await download.path(), "utf8") === large);
    await click("Close");
    await expectRows("Records", 1);
    await page.goto(`${cluster.url}/topics/blobs?record=0-1`);
    await see("..<b>", dialog());
  });

  it("reports the progress of a long search, and frees cancelled readers", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("clicks", "--partitions 2");
    await cluster.tool("producer-perf --topic clicks --num-records 50000 --throughput -1 --payload-monotonic");
    await page.goto(`${cluster.url}/topics/clicks?q=absent`);
    await see("50,000 records read");
    await see("No records match");
    const scan = (body: object, signal?: AbortSignal) =>
      fetch(`${cluster.url}/api/topic/scan?name=clicks`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(body),
        signal,
      });
    const lines = await (await scan({ start: "oldest", limit: 1, search: { text: "absent" } })).text();
    assert(new Set(lines.match(/"scanned":\d+/g)).size > 3, lines);
    assert.equal((await scan({ start: "oldest", limit: 501 })).status, 400);
    const tails = new AbortController();
    const open = await Promise.all(Array.from({ length: MAX_TAILS }, () => scan({ start: "live", limit: 1 }, tails.signal)));
    assert.equal((await scan({ start: "live", limit: 1 })).status, 429);
    assert.match(await (await scan({ start: "oldest", limit: 1 })).text(), /"reason":"full"/);
    assert(open.every((response) => response.ok));
    tails.abort();
    await eventually(async () => {
      const tail = await scan({ start: "live", limit: 1 });
      await tail.body?.cancel();
      assert(tail.ok);
    });
  });
}
