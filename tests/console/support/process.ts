// Runs the binary under test in a temporary directory, and ends every process with the tests.

import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { options } from "./options";

/** The limit on every wait. Only a failing test reaches it. */
export const TIMEOUT_MS = 60_000;
export const directory = mkdtempSync(join(tmpdir(), "milena-console-"));

const running = new Set<Milena>();

export class Milena {
  readonly child: ChildProcessWithoutNullStreams;
  stdout = "";
  stderr = "";

  constructor(...args: string[]) {
    this.child = spawn(resolve(options.milena ?? ""), args, { cwd: directory });
    this.child.stdout.on("data", (data) => {
      this.stdout += data;
    });
    this.child.stderr.on("data", (data) => {
      this.stderr += data;
    });
    // A command may exit without reading its input; its exit code reports that.
    this.child.stdin.on("error", () => {});
    this.child.on("close", () => running.delete(this));
    running.add(this);
  }

  /** Waits for output that matches `pattern`, and returns its first group. */
  async printed(pattern: RegExp): Promise<string> {
    let match: RegExpExecArray | null = null;
    await eventually(() => {
      match = pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
      assert(match || !running.has(this), `no output matches ${pattern}:\n${this.stderr}`);
    });
    return match?.[1] ?? assert.fail(`the process exited:\n${this.stderr}`);
  }

  async exitCode(): Promise<number | null> {
    if (running.has(this)) await once(this.child, "close", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    return this.child.exitCode;
  }

  kill(): void {
    this.child.kill("SIGKILL");
  }
}

/** Runs a command that must succeed, and returns its output. */
export async function run(args: string[], input: string | Buffer = ""): Promise<string> {
  const command = new Milena(...args);
  command.child.stdin.end(input);
  assert.equal(await command.exitCode(), 0, `milena ${args.join(" ")}:\n${command.stderr}`);
  return command.stdout;
}

/** Writes a file in the temporary directory, and returns its path. */
export function file(name: string, ...lines: string[]): string {
  writeFileSync(join(directory, name), `${lines.join("\n")}\n`);
  return join(directory, name);
}

/** Repeats `check` until it does not throw. */
export async function eventually<T>(check: () => T | Promise<T>): Promise<T> {
  const deadline = Date.now() + TIMEOUT_MS;
  for (let pause = 20; ; pause = Math.min(pause * 2, 400)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await setTimeout(pause);
  }
}

/** The nodes of `cluster up` end with their parent. */
export function stopAll(): void {
  for (const command of running) command.kill();
}

process.on("exit", () => {
  stopAll();
  rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
