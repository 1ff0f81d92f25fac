// A new cluster: empty states, navigation, the keyboard and themes.

import assert from "node:assert/strict";
import { it } from "node:test";
import { click, dialog, inspect, page, see } from "../support/browser";
import { Cluster } from "../support/cluster";
import { eventually } from "../support/process";

export function empty(): void {
  it("the console of `cluster up` explains every empty page", async () => {
    const { embeddedUrl } = await Cluster.get();
    await page.goto(embeddedUrl);
    for (const [link, path, text] of [
      ["Topics", "/topics", "No topics yet"],
      ["Groups", "/groups", "No groups yet"],
      ["Dead letters", "/dead-letters", "No dead-letter topics"],
      ["Connectors", "/connectors", "No Connect cluster is configured"],
      ["Reassignments", "/reassignments", "No partitions are moving"],
      ["ACLs", "/acls", "ACLs are turned off"],
      ["Overview", "/", "3 of 3"],
    ] as const) {
      await page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name: link }).click();
      await see(text);
      assert.equal(page.url(), embeddedUrl + path);
      await inspect(`empty-${path.slice(1) || "overview"}`);
    }
    await page.goBack();
    await see("ACLs are turned off");
  });

  it("unknown addresses say what is missing", async () => {
    const { url } = await Cluster.get();
    for (const [path, text] of [
      ["/nowhere", "Page not found"],
      ["/topics/%E0", "Page not found"],
      ["/groups/absent", "Group absent does not exist"],
      ["/brokers/9", "node 9 is unknown"],
      ["/connectors/absent", "Not found"],
      ["/topics/absent", "UNKNOWN_TOPIC_OR_PARTITION"],
    ] as const) {
      await page.goto(url + path);
      await see(text);
    }
    await inspect("topic-missing");
  });

  it("the keyboard reaches pages, filters and dialogs", async () => {
    await page.goto((await Cluster.get()).url);
    await see("3 of 3");
    await page.keyboard.type("gt");
    await see("No topics yet");
    await page.keyboard.type("/gg");
    await page.waitForURL("**/topics?q=gg");
    await page.keyboard.press("Shift+Tab");
    await page.keyboard.press("Enter");
    await dialog().waitFor();
    await page.keyboard.press("Escape");
    await dialog().waitFor({ state: "detached" });
    assert.equal(await page.locator(":focus").innerText(), "Create topic");
  });

  it("the theme survives a reload, and a phone has a menu", async () => {
    await page.goto((await Cluster.get()).url);
    const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    await see("3 of 3");
    const light = await background();
    await click("Dark theme");
    await page.reload();
    await eventually(async () => assert.notEqual(await background(), light));
    await click("System theme");
    assert.equal(await background(), light);
    const size = page.viewportSize() ?? assert.fail();
    await page.setViewportSize({ width: 390, height: 800 });
    await click("Menu");
    await page.getByRole("link", { name: "Groups" }).click();
    await see("No groups yet");
    await page.setViewportSize(size);
  });
}
