// Runs `milena dev`. This is CommonJS, which every test runner can load. types.d.ts documents the API.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { createInterface } = require("node:readline");

const LOG_LENGTH_MAX = 1_000_000;

/** @type {typeof import("./types").binaryPath} */
const binaryPath = () => {
  const name = `milena-kafka-${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${name}/milena`);
  } catch (cause) {
    throw new Error(`milena-kafka needs the package ${name}; install its file, which exists only for Linux and macOS`, { cause });
  }
};

/** @param {import("./types").StartOptions} settings */
function flagsFor({ topics, options = {}, nodes = 1, port = 0, host, registry, registryPort, console, httpProxy, secure, ...unknown }) {
  const [misspelt] = Object.keys(unknown);
  const known = "topics, options, nodes, registry, registryPort, console, httpProxy, secure, host or port";
  if (misspelt) throw new TypeError(`unknown setting ${misspelt}; expected ${known}`);
  const flags = [`--nodes=${nodes}`, `--port=${port}`, ...Object.entries(options).map(([name, value]) => `--override=${name}=${value}`)];
  if (registry) flags.push("--registry");
  if (registryPort !== undefined) flags.push(`--registry-port=${registryPort}`);
  if (console) flags.push("--console");
  if (httpProxy) flags.push("--http-proxy");
  if (secure) flags.push("--secure");
  if (host !== undefined) flags.push(`--host=${host}`);
  if (typeof topics === "string") {
    flags.push(`--topics=${topics}`);
  } else if (topics) {
    const tables = Array.isArray(topics) ? Object.fromEntries(topics.map((name) => [name, {}])) : topics;
    flags.push(`--topics-text=${JSON.stringify({ topics: tables })}`);
  }
  return flags;
}

class DevProcess {
  log = "";
  #child;
  #closed;
  #lines;
  #waiting = 0;

  /** @param {string[]} flags */
  constructor(flags) {
    // Detached, it outlives a kill of this process group for long enough to delete its data.
    this.#child = spawn(binaryPath(), ["dev", "--faults", ...flags], { detached: true });
    this.#closed = once(this.#child, "close").catch((error) => {
      this.log += error.message;
    });
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
    this.#child.stderr.setEncoding("utf8").on("data", (text) => {
      this.log = (this.log + text).slice(-LOG_LENGTH_MAX);
    });
    // The missing reply reports a failed write.
    this.#child.stdin.on("error", () => {});
  }

  async readReply() {
    const line = await this.#keepAlive(this.#lines.next());
    if (!line.done) return JSON.parse(line.value);
    await this.stop();
    throw new Error(`the broker has stopped\n${this.log}`.trim());
  }

  /**
   * @param {string} command
   * @param {number} [node]
   */
  async call(command, node) {
    this.#child.stdin.write(`${command} ${node === undefined ? "" : Number(node)}\n`);
    const reply = await this.readReply();
    if (!reply.ok) throw new Error(`${reply.error}\n${this.log}`.trim());
  }

  async stop() {
    this.#child.kill();
    await this.#keepAlive(this.#closed);
  }

  /**
   * The broker keeps this process alive only during a call, so a test that fails before `stop` does not hang.
   * @template T
   * @param {Promise<T>} promise
   */
  async #keepAlive(promise) {
    const pipes = /** @type {import("node:net").Socket[]} */ ([this.#child.stdout, this.#child.stderr]);
    this.#waiting += 1;
    for (const handle of [this.#child, ...pipes]) handle.ref();
    try {
      return await promise;
    } finally {
      this.#waiting -= 1;
      if (this.#waiting === 0) for (const handle of [this.#child, ...pipes]) handle.unref();
    }
  }
}

/** @type {typeof import("./types").start} */
const start = async (settings = {}) => {
  const dev = new DevProcess(flagsFor(settings));
  const ready = await dev.readReply();
  return {
    bootstrapServers: ready.bootstrap_servers,
    brokers: ready.bootstrap_servers.split(","),
    clientOptions: ready.client_options,
    schemaRegistryUrl: ready.schema_registry_url,
    consoleUrl: ready.console_url,
    httpProxyUrl: ready.http_proxy_url,
    crash: (node) => dev.call("crash", node),
    restart: (node) => dev.call("restart", node),
    crashAndRestart: (node) => dev.call("crash", node).then(() => dev.call("restart", node)),
    pause: (node) => dev.call("pause", node),
    resume: (node) => dev.call("resume", node),
    loseNextAck: () => dev.call("lose-ack"),
    log: () => dev.log,
    stop: () => dev.stop(),
    [Symbol.asyncDispose]: () => dev.stop(),
  };
};

module.exports = { binaryPath, start };
