// Lag, the causes of stalls, and offset resets.

import assert from "node:assert/strict";
import { it } from "node:test";
import { act, click, dialog, expectRows, fill, follow, inspect, page, rows, see } from "../support/browser";
import { Cluster, MARKUP, orders } from "../support/cluster";

export function groups(): void {
  it("shows the lag of a group without members in records and time", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("invoices");
    await cluster.tool(`verifiable-producer --topic invoices --max-messages 30 --message-create-time ${Date.now() - 3 * 3_600_000}`);
    await cluster.tool("consume --topic invoices --group billing --from-beginning --max-messages 10");
    await page.goto(`${cluster.url}/groups?q=bill`);
    await expectRows("Groups", [/^billing\s+No members\s+Classic\s+invoices\s+0\s+20\s+3 h/]);
    await follow("billing");
    await see("Stalled: no members");
    await expectRows("Partitions", [/10\s+30\s+20\s+3 h/]);
    await see("3 h", page.getByRole("region", { name: "Lag in time" }));
    await inspect("group");
    await page.goto(`${cluster.url}/topics/invoices/groups`);
    await expectRows("Groups", [/^billing/]);
  });

  it("resets offsets only after a preview", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/groups/billing`);
    await act("Reset offsets", { "Reset to": "A specific offset", Offset: "99" }, "Preview");
    await expectRows("Preview", [/10\s+30\s+Skips 20/]);
    await see("Offsets outside the log");
    await fill({ "Reset to": "Current offset plus or minus", Records: "-4" });
    await click("Preview");
    await expectRows("Preview", [/10\s+6\s+Rereads 4\s+24/]);
    await inspect("group-reset");
    await cluster.expectOutput("consumer-groups --describe --group billing", /invoices\s+0\s+10\s/);
    await fill({ "Replace the current offsets with these": true });
    await click("Reset offsets");
    await cluster.expectOutput("consumer-groups --describe --group billing", /invoices\s+0\s+6\s/);
  });

  it("counts and resets the partitions without a commit, and shows missed records", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("mails", "--partitions 3");
    for (const partition of [0, 1, 2]) await cluster.tool(`produce mails -p ${partition}`, [], "mail\n".repeat(10));
    await cluster.tool("group reset-offsets mailer --topic mails:0 --to-offset 10 --execute");
    await cluster.tool("group reset-offsets mailer --topic mails:1 --to-offset 2 --execute");
    await cluster.tool("trim-prefix mails --partitions 1 --offset 6");
    await page.goto(`${cluster.url}/groups?q=mailer`);
    await expectRows("Groups", [/^mailer\s+No members\s+Classic\s+mails\s+0\s+14\s/]);
    await follow("mailer");
    await see("has committed nothing in mails-2");
    await see("4 records of mails-1 were deleted");
    await inspect("group-uncommitted");
    await act("Reset offsets", { "Reset to": "End of the log" }, "Preview");
    await expectRows("Preview", [/No change/, /Skips 8/, /Skips 10/]);
    await fill({ "Replace the current offsets with these": true });
    await click("Reset offsets");
    await cluster.expectOutput("group describe mailer --wide", /Lag: 0 records\n/);
  });

  it("shows who is behind on the overview, and only an upper bound for a member without a commit", async (test) => {
    const cluster = await Cluster.get();
    const member = cluster.background("consume invoices --group announcer -X enable.auto.commit=false");
    test.after(() => member.child.kill("SIGTERM"));
    await cluster.expectOutput("group list --wide", /announcer.*up to 30/);
    await page.goto(cluster.url);
    await expectRows("Groups with lag", [/^billing.*\s24\s+3 h/s, /^announcer\s+Stable.*up to 30\s+up to 3 h/s]);
    await inspect("overview-lag");
    await follow("announcer");
    await see("The lag is an upper bound");
    await expectRows("Partitions", [/up to 30/]);
    await inspect("group-upper-bound");
  });

  it("names a rebalance, and keeps markup in IDs as text", async () => {
    const cluster = await Cluster.get();
    const id = `${MARKUP}/../?#%`;
    const consume = "consume --topic invoices --from-beginning --command-property session.timeout.ms=300000 --command-property";
    const first = cluster.background(consume, `client.id=${MARKUP}`, "--group", id);
    await first.printed(/^(29)$/m);
    await page.goto(`${cluster.url}/groups`);
    await see(id, rows("Groups"));
    await inspect("groups");
    await follow(id);
    await follow("Members");
    await see(MARKUP, rows("Members"));
    first.child.kill("SIGSTOP");
    const second = cluster.background(consume, "client.id=second", "--group", id);
    await see("Stalled: rebalancing");
    await inspect("group-rebalancing");
    first.kill();
    second.kill();
  });

  it("skips the record at which a group stands", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("refunds");
    await cluster.tool("produce refunds", [], "good\npoison\nlater\n");
    await cluster.tool("group seek refunder --to 1 --topics refunds:0");
    await page.goto(`${cluster.url}/groups/refunder`);
    await click("Skip this record of refunds-0");
    await see("poison", dialog());
    await inspect("group-skip");
    await click("Skip");
    await see("Skipped offset 1 of refunds-0");
    await cluster.expectOutput("consumer-groups --describe --group refunder", /refunds\s+0\s+2\s/);
  });

  it("skips a record of a running group, and rewinds it after a preview", async (test) => {
    const cluster = await Cluster.get();
    await cluster.createTopic("claims");
    await cluster.tool("produce claims", [], "good\npoison\nlater\n");
    await cluster.tool("group seek adjuster --to 1 --topics claims:0");
    const member = cluster.background("consume claims --group adjuster -X enable.auto.commit=false -X", `client.id=${MARKUP}`);
    test.after(() => member.kill());
    await member.printed(/(poison\nlater)/);
    await page.goto(`${cluster.url}/groups/adjuster`);
    await click("Skip this record of claims-0");
    await see("poison", dialog());
    await see("pauses all partitions", dialog());
    await inspect("group-skip-live");
    await click("Skip");
    await expectRows("Result", [/^claims-0\s+Moved\s+1\s+2\s+<img.* on 127\.0\.0\.1/s]);
    await inspect("group-skipped-live");
    await click("Done");
    await member.printed(/(later\nlater)/);

    await act("Reset offsets", {}, "Preview");
    await expectRows("Preview", [/2\s+0\s+Rereads 2/]);
    await inspect("group-reset-live");
    await fill({ "Replace the current offsets with these": true });
    member.child.kill("SIGSTOP");
    await click("Reset offsets");
    await see("Waiting for the members", dialog());
    await inspect("group-reset-waiting");
    await cluster.expectOutput("group describe adjuster --state", /PreparingRebalance/);
    await click("Cancel");
    await see("Nothing was moved");
    member.child.kill("SIGCONT");
    await cluster.expectOutput("group describe adjuster --state", /Stable/);

    await act("Reset offsets", {}, "Preview");
    await fill({ "Replace the current offsets with these": true });
    await click("Reset offsets");
    await expectRows("Result", [/Moved\s+2\s+0\s/]);
    await member.printed(/(good\npoison\nlater)/);
  });

  it("refuses to move a running share group", async (test) => {
    const cluster = await Cluster.get();
    await cluster.tool("share-groups reset-offsets sorters --topic claims --to-earliest --execute");
    const worker = cluster.background("share-consume --topic claims --group sorters");
    test.after(() => worker.kill());
    await worker.printed(/(later)/);
    await page.goto(`${cluster.url}/groups/sorters`);
    await act("Reset offsets", {}, "Preview");
    await see("it is a share group; stop its workers", dialog());
    await expectRows("Preview", 1);
    assert(await dialog().getByRole("button", { name: "Reset offsets" }).isDisabled());
  });

  it("names the open transaction that blocks a group", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("ledger");
    await cluster.produce("ledger", orders(2));
    const flags = "--transactional-id ledger-writer --transaction-duration-ms 600000 --command-property transaction.timeout.ms=600000";
    const producer = cluster.background(`producer-perf --topic ledger --num-records 9000 --throughput 5 --record-size 10 ${flags}`);
    const consumer = cluster.background(
      "consume --topic ledger --group audit --from-beginning --isolation-level read_committed --command-property group.protocol=consumer --command-property auto.commit.interval.ms=100",
    );
    await consumer.printed(/("id":1,)/);
    await page.goto(`${cluster.url}/groups/audit`);
    await see("transactional ID ledger-writer is open in ledger-0 from offset 2");
    await inspect("group-transaction");
    await page.goto(`${cluster.url}/topics/ledger?committed=1`);
    await see("Reached the end");
    await expectRows("Records", 2);
    producer.kill();
    consumer.kill();
  });

  it("opens and deletes a group whose name is not a valid path segment", async () => {
    const cluster = await Cluster.get();
    await cluster.tool("consume --topic invoices --group .. --from-beginning --max-messages 1");
    await page.goto(`${cluster.url}/groups`);
    await follow("..");
    await act("Delete group", { "Type its name to confirm": ".." }, "Delete group");
    await see("Deleted group ..");
    assert.doesNotMatch(await cluster.tool("consumer-groups --list"), /^\.\.$/m);
  });
}
