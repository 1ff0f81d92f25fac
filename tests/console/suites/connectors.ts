// Managing connectors on a real Connect worker.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { it } from "node:test";
import { act, click, dialog, expectRows, fill, inspect, page, rows, see } from "../support/browser";
import { Cluster, startConsole } from "../support/cluster";
import { directory, file } from "../support/process";

export function connectors(): void {
  it("creates, edits, pauses and deletes a connector without revealing its password", async () => {
    const cluster = await Cluster.get();
    await cluster.createTopic("lines");
    const input = file("input.txt", "first line");
    await page.goto(`${cluster.url}/connectors`);
    await see("No connectors yet");
    await act("Create connector", { Name: "import lines", Plugin: "FileStreamSourceConnector", Configuration: `file=${input}` }, "Create");
    await see("topic", dialog().getByRole("alert"));
    await fill({ Configuration: `file=${input}\ntopic=lines\ndatabase.password=swordfish` });
    await dialog().getByText("Options of this plugin").click();
    await inspect("connector-create");
    await click("Create");
    await expectRows("Tasks", [/Running/]);
    assert.equal(await cluster.tool("consume --topic lines --from-beginning --max-messages 1"), "first line\n");
    await see("[hidden]", rows("Configuration"));
    await inspect("connector");
    await act(
      "Edit",
      { Configuration: JSON.stringify({ file: input, topic: "lines", "batch.size": 7, "database.password": "[hidden]" }) },
      "Save",
    );
    await see("batch.size", rows("Configuration"));
    const stored = await (await fetch(`${cluster.connectUrl}/connectors/import lines/config`)).json();
    assert.deepEqual([stored["batch.size"], stored["database.password"]], ["7", "swordfish"]);
    await click("Pause the connector");
    await expectRows("Tasks", [/Paused/]);
    await click("Resume the connector");
    await expectRows("Tasks", [/Running/]);
    await act("Delete", { "Type its name to confirm": "import lines" }, "Delete connector");
    await see("No connectors yet");
  });

  it("shows why a task failed", async () => {
    const cluster = await Cluster.get();
    await page.goto(`${cluster.url}/connectors`);
    await act(
      "Create connector",
      { Name: "export", Plugin: "FileStreamSinkConnector", Configuration: `topics=lines\nfile=${directory}/absent/out` },
      "Create",
    );
    await see("Task 0 failed");
    await see(/^Lag\s*1$/, page.locator(".stats"));
    await see("absent/out", page.getByRole("alert"));
    await inspect("connector-failed");
    await click("Restart task 0");
    await see("Requested to restart task 0");
    await page.goto(`${cluster.url}/connectors`);
    await expectRows("Connectors", [/^export\s+1 task (failed|retrying)\s+Sink/]);
    await inspect("connectors");
  });

  it("shows no task as running while the worker is unhealthy, and names outdated tables", async () => {
    const running = { id: 0, state: "RUNNING", worker_id: "worker-1:8083" };
    const info = { type: "source", config: { "connector.class": "FileStreamSource" } };
    const status = { connector: running, tasks: [running] };
    const responses: Record<string, object> = {
      "/health": { status: "unhealthy", message: "it has lost its group" },
      "/connectors?expand=info&expand=status": { stale: { info, status } },
      "/connectors/stale": info,
      "/connectors/stale/status": status,
    };
    let health = 500;
    const worker = createServer((request, response) => {
      response.writeHead(request.url === "/health" ? health : 200).end(JSON.stringify(responses[request.url ?? ""] ?? []));
    });
    await once(worker.listen(0, "127.0.0.1").unref(), "listening");
    const connectUrl = `http://127.0.0.1:${(worker.address() as AddressInfo).port}`;
    const { url } = await startConsole(["--bootstrap-server", (await Cluster.get()).bootstrap, "--connect-url", connectUrl]);
    await page.goto(`${url}/connectors`);
    await expectRows("Connectors", [/^stale\s+Unknown.*0 of 1/s]);
    await page.goto(`${url}/connectors/stale`);
    await see("it has lost its group");
    await inspect("connector-unknown");
    health = 200;
    responses["/health"] = { status: "healthy" };
    Object.assign(status, {
      tasks: [{ ...running, trace: "out of date: public.orders: it was rewritten; it is being copied", trace_kind: "outdated_tables" }],
    });
    await page.goto(`${url}/connectors`);
    await expectRows("Connectors", [/^stale\s+Tables out of date.*1 of 1/s]);
    await page.goto(`${url}/connectors/stale`);
    await see("public.orders");
    await inspect("connector-outdated");
    await page.goto("about:blank");
    worker.close().closeAllConnections();
  });
}
