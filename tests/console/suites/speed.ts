// Measures the topic list with 1,000 and 10,000 topics, and the console's peak memory.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { it } from "node:test";
import { page, see } from "../support/browser";
import { startConsole } from "../support/cluster";
import { Milena, run } from "../support/process";

const LOADS = 9;
const CONCURRENT_CREATIONS = 50;
const MAX_MEMORY_MIB = 50;

export function speed(): void {
  it("the list of 10,000 topics loads in at most twice the time of 1,000, within 50 MiB", async (test) => {
    const server = new Milena("server", "--override", "listeners=PLAINTEXT://127.0.0.1:0", "--override", "log.dirs=speed");
    const flags = ["--bootstrap-server", await server.printed(/listener=PLAINTEXT address=(\S+)\n/)];
    const creator = await startConsole([...flags, "--log-level", "warn"]);
    const medians: number[] = [];
    let created = 0;
    for (const total of [1000, 10_000]) {
      const create = async () => {
        while (created < total) {
          const target = `${creator.url}/api/topic/create?name=topic-${created++}`;
          const response = await fetch(target, { method: "POST", headers: { "content-type": "application/json" }, body: "{}" });
          assert(response.ok, await response.text());
        }
      };
      await Promise.all(Array.from({ length: CONCURRENT_CREATIONS }, create));
      // This waits until the broker serves every partition.
      await run(["offsets", ...flags]);
      const { url, command } = await startConsole(flags);
      const load = async () => {
        await page.goto("about:blank");
        const began = performance.now();
        await page.goto(`${url}/topics`, { waitUntil: "commit" });
        await page.waitForFunction(() => document.querySelector("tbody tr"));
        return Math.round(performance.now() - began);
      };
      const first = await load();
      await page.goto(url);
      await see("0/s");
      const times: number[] = [];
      while (times.length < LOADS) times.push(await load());
      times.sort((a, b) => a - b);
      medians.push(times[LOADS >> 1] ?? Number.NaN);
      const status = readFileSync(`/proc/${command.child.pid}/status`, "utf8");
      const [peak = Number.NaN, heap] = ["VmHWM", "RssAnon"].map((name) =>
        Math.round(Number(status.match(`${name}:\\s+(\\d+)`)?.[1]) / 1024),
      );
      test.diagnostic(
        `${total} topics: first load ${first} ms, then ${times.join(", ")} ms; peak RSS ${peak} MiB, anonymous now ${heap} MiB`,
      );
      assert(peak <= MAX_MEMORY_MIB, `peak RSS ${peak} MiB`);
      command.kill();
    }
    const [small = 0, large = Number.NaN] = medians;
    assert(large <= 2 * small, `${large} ms against ${small} ms`);
  });
}
