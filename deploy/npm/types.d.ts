/// <reference lib="esnext.disposable" />

export type OptionValue = string | number | boolean;

export interface StartOptions {
  /** A list of names, an object such as `{ orders: { partitions: 3 } }`, or the path of a file for `milena apply`. */
  topics?: readonly string[] | Record<string, Record<string, OptionValue | readonly string[]>> | string;
  /** Broker options, such as `{ "num.partitions": 3 }`. */
  options?: Record<string, OptionValue>;
  nodes?: number;
  registry?: boolean;
  console?: boolean;
  httpProxy?: boolean;
  /** The client port of node 1. By default the ports are free ones. */
  port?: number;
  /** The address or name to listen on and to advertise, such as that of a container bridge. By default it is 127.0.0.1. */
  host?: string;
  /** Serves the registry on this port instead of a free one. */
  registryPort?: number;
  /** Requires TLS, a SASL login and ACLs. `clientOptions` then has a super user's login. */
  secure?: boolean;
}

/** A running broker. Nodes are numbered from 1, and a fault without a node applies to all of them. */
export interface Broker extends AsyncDisposable {
  /** The addresses, separated by commas. */
  readonly bootstrapServers: string;
  /** The same as a list. */
  readonly brokers: string[];
  /** The options with which a client connects, under librdkafka's names. */
  readonly clientOptions: Readonly<Record<string, string>>;
  readonly schemaRegistryUrl: string | null;
  readonly consoleUrl: string | null;
  readonly httpProxyUrl: string | null;
  /** Kills the node, as `kill -9` does. */
  crash(node?: number): Promise<void>;
  /** Starts a crashed node with its data and its port, and waits until it is ready. */
  restart(node?: number): Promise<void>;
  crashAndRestart(node?: number): Promise<void>;
  /** Freezes the node. Its connections stay open, and nothing is answered. */
  pause(node?: number): Promise<void>;
  resume(node?: number): Promise<void>;
  /** The next batch is stored, but its producer's connection closes before the acknowledgement. */
  loseNextAck(): Promise<void>;
  /** The last million characters of warnings and errors. The option `log.level` adds more. */
  log(): string;
  /** Stops the broker and deletes its data. That also happens when this process ends. */
  stop(): Promise<void>;
}

/** Starts a disposable broker. If that fails, the error has the broker's own message. */
export function start(options?: StartOptions): Promise<Broker>;

/** The `milena` executable for this platform. */
export function binaryPath(): string;
