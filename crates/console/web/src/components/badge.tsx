// Coloured labels for states.

import type { ComponentChildren } from "preact";
import { count, words } from "../format";
import type { BrokerSummary, GroupSummary } from "../types";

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

/** A group that makes progress can have these causes too. */
export const NOT_STALLS = ["No committed offset", "Missed records", "Unread topic"];
const BEHIND_SECONDS = 60;

/** A stable group is green only if it is known to keep up. One measurement cannot tell a stall from a backlog, so both are "Behind". */
export function GroupBadge({ group: { state, causes, lag, lagSeconds, lagIsBound, topics } }: { group: GroupSummary }) {
  if (state !== "Stable") return <StateBadge state={state} />;
  if (causes.some((cause) => !NOT_STALLS.includes(cause.title))) return <Badge tone="warn">Stalled</Badge>;
  const keepsUp = lag === 0 || topics.length === 0 || (lagSeconds !== null && lagSeconds < BEHIND_SECONDS);
  if (keepsUp) return <StateBadge state={state} />;
  if (lagSeconds === null || lagIsBound || causes.length > 0)
    return <Badge title="It is unknown whether the group keeps up.">Stable</Badge>;
  return (
    <Badge tone="warn" title="A record has waited for over a minute.">
      Behind
    </Badge>
  );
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
