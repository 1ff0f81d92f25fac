// The parts of API responses that several pages use.

export interface Placement {
  topic: string;
  partition: number;
  leader: number | null;
  replicas: number[];
  isr: number[];
}

export interface PartitionCounts {
  total: number;
  internal: number;
  offline: number;
  underReplicated: number;
  notPreferred: number;
  unhealthy: Placement[];
}

export interface BrokerSummary {
  id: number;
  address: string | null;
  rack: string | null;
  online: boolean;
  leaders: number;
  replicas: number;
  outOfSync: number;
  size: number | null;
  offlineDirs: number;
}

export interface BrokerList {
  brokers: BrokerSummary[];
  partitions: PartitionCounts;
}

export interface TopicSummary {
  name: string;
  internal: boolean;
  partitions: number;
  replicationFactor: number | null;
  offline: number;
  underReplicated: number;
  records: number | null;
  size: number | null;
  sizeIsPartial: boolean;
  rate: number | null;
}

export interface GroupSummary {
  id: string;
  kind: string;
  state: string;
  memberCount: number | null;
  topics: string[];
  lag: number | null;
  lagSeconds: number | null;
  /** Whether the lag is only an upper bound, because members read a partition without a commit. */
  lagIsBound: boolean;
  /** The group only records how far a dead-letter topic has been replayed. */
  isReplayProgress: boolean;
  missed: number;
  causes: { title: string; detail: string }[];
  error?: string | null;
}

export interface ConnectorSummary {
  name: string;
  type: string | null;
  class: string | null;
  state: string;
  worker: string | null;
  trace: string | null;
  tasks: { id: number; state: string; worker_id: string; trace?: string; trace_kind?: "outdated_tables" }[];
}

export interface Finding {
  severity: "problem" | "unknown" | "warning";
  message: string;
  remedy: string;
}

export interface Health {
  status: "healthy" | "degraded" | "unavailable" | "unknown";
  findings: Finding[];
}
