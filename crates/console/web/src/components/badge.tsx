// Coloured labels for states.

import type { ComponentChildren } from "preact";
import { count, words } from "../format";
import type { BrokerSummary } from "../types";

export type Tone = "good" | "warn" | "bad" | "info" | "neutral";

const STATE_TONES: Record<string, Tone> = {
  Stable: "good",
  Empty: "neutral",
  Dead: "neutral",
  RUNNING: "good",
  STOPPED: "neutral",
  FAILED: "bad",
};

export function Badge({ tone = "neutral", title, children }: { tone?: Tone; title?: string; children: ComponentChildren }) {
  return (
    <span class={`badge ${tone}`} title={title}>
      {children}
    </span>
  );
}

/** The state of a group, connector or task. */
export function StateBadge({ state }: { state: string }) {
  return <Badge tone={STATE_TONES[state] ?? "warn"}>{words(state)}</Badge>;
}

export function BrokerBadge({ broker }: { broker: BrokerSummary }) {
  if (!broker.online) return <Badge tone="bad">Offline</Badge>;
  if (broker.offlineDirs > 0) return <Badge tone="bad">Disk offline</Badge>;
  return broker.outOfSync > 0 ? <Badge tone="warn">Catching up</Badge> : <Badge tone="good">Online</Badge>;
}

export function HealthBadge({ offline, underReplicated }: { offline: number; underReplicated: number }) {
  if (offline > 0) return <Badge tone="bad">{count(offline)} offline</Badge>;
  return underReplicated > 0 ? <Badge tone="warn">{count(underReplicated)} under-replicated</Badge> : <Badge tone="good">Healthy</Badge>;
}
