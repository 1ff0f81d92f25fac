// Resets a group's offsets in two steps: a preview, then the commit of exactly those offsets, or a live seek.

import { useLayoutEffect, useState } from "preact/hooks";
import { change, request, url } from "../api";
import { Badge } from "../components/badge";
import { FormDialog } from "../components/dialog";
import { Checkbox, Field, Input, optionalNumber, Select } from "../components/fields";
import { Notice } from "../components/states";
import { type Column, Table } from "../components/table";
import { count, localInput, plural } from "../format";
import type { GroupSummary } from "../types";
import { LiveSeekResult, type Move, useLiveSeek } from "./live-seek";

interface Row {
  topic: string;
  partition: number;
  current: number | null;
  offset: number;
  start: number;
  end: number;
  clamped: boolean;
}

const TARGETS = [
  ["earliest", "Earliest record"],
  ["latest", "End of the log"],
  ["time", "A point in time"],
  ["offset", "A specific offset"],
  ["shift", "Current offset plus or minus"],
] as const;
const COLUMNS: Column<Row>[] = [
  { title: "Partition", cell: (it) => `${it.topic}-${it.partition}`, class: "main" },
  { title: "Current", cell: (it) => count(it.current), class: "number" },
  { title: "New", cell: (it) => <strong>{count(it.offset)}</strong>, class: "number" },
  { title: "Effect", cell: (it) => <Effect {...it} /> },
  { title: "Lag after", cell: (it) => count(it.end - it.offset), class: "number optional" },
];

export function ResetOffsets({ group }: { group: GroupSummary }) {
  const [topic, setTopic] = useState("");
  const [partition, setPartition] = useState("");
  const [target, setTarget] = useState("earliest");
  const [time, setTime] = useState(() => localInput(Date.now() - 3_600_000));
  const [amount, setAmount] = useState("0");
  const [preview, setPreview] = useState<{ plan: string; rows: Row[] }>();
  const [isConfirmed, setConfirmed] = useState(false);
  const value = target === "time" ? new Date(time).getTime() : Number(amount);
  const plan = {
    topic: topic || null,
    partition: optionalNumber(partition),
    to: ["earliest", "latest"].includes(target) ? target : { [target]: value },
  };
  const planText = JSON.stringify(plan);
  const rows = preview?.plan === planText ? preview.rows : undefined;
  useLayoutEffect(() => {
    setPreview(undefined);
    setConfirmed(false);
  }, [planText]);
  const live = useLiveSeek(group);
  const isBlocked = live.isNeeded && !live.isPossible;
  const submit = async () => {
    if (!rows) return void setPreview({ plan: planText, rows: await request("POST", url("group/preview", { name: group.id }), plan) });
    if (live.isNeeded) return live.run(rows.map((row) => liveMove(row, target, value)));
    await change("PUT", url("group/offsets", { name: group.id }), rows);
    return `Reset the offsets of ${plural(rows.length, "partition")}.`;
  };
  if (live.result) return <LiveSeekResult result={live.result} />;
  return (
    <FormDialog
      title="Reset offsets"
      class="wide"
      submit={rows ? "Reset offsets" : "Preview"}
      danger={!!rows}
      disabled={rows && (isBlocked || !isConfirmed)}
      onSubmit={submit}
    >
      {group.kind === "Share" && (
        <Notice tone="info">A reset also discards the delivery counts and acknowledgements after the new offset.</Notice>
      )}
      <div class="columns">
        <Field label="Topic">
          <Select value={topic} set={setTopic} options={[["", "All topics"], ...group.topics.map((it) => [it, it] as const)]} />
        </Field>
        <Field label="Partition">
          <Input type="number" min={0} max={1_000_000} placeholder="All" value={partition} set={setPartition} />
        </Field>
      </div>
      <div class="columns">
        <Field label="Reset to">
          <Select value={target} set={setTarget} options={TARGETS} />
        </Field>
        {target === "time" && (
          <Field label="Local time">
            <Input type="datetime-local" step={1} required value={time} set={setTime} />
          </Field>
        )}
        {(target === "offset" || target === "shift") && (
          <Field label={target === "offset" ? "Offset" : "Records"}>
            <Input type="number" required min={target === "offset" ? 0 : -1e15} max={1e15} value={amount} set={setAmount} />
          </Field>
        )}
      </div>
      {rows && <Table label="Preview" columns={COLUMNS} rows={rows} id={(it) => `${it.topic}-${it.partition}`} />}
      {rows?.some((it) => it.clamped) && <Notice tone="info">Offsets outside the log were moved to its start or end.</Notice>}
      {live.isNeeded && live.details}
      {rows && !isBlocked && <Checkbox label="Replace the current offsets with these" checked={isConfirmed} set={setConfirmed} />}
    </FormDialog>
  );
}

/** A running group goes on after the preview, so the end and a rewind count from the release, and a skip must still start at the same offset. */
function liveMove({ topic, partition, current, offset, start }: Row, target: string, amount: number): Move {
  if (target === "latest") return { topic, partition, to: "end" };
  if (target !== "shift" || current === null) return { topic, partition, to: { offset } };
  return { topic, partition, to: amount > 0 ? { forward: { from: current, to: offset } } : { back: { count: -amount || 0, start } } };
}

/** Without a commit, the group stands at the start of the log. */
function Effect({ current, start, offset }: Row) {
  const position = current ?? start;
  if (position === offset) return <span class="muted">{current === null ? "First commit" : "No change"}</span>;
  return offset < position ? (
    <Badge tone="info">Rereads {count(position - offset)}</Badge>
  ) : (
    <Badge tone="warn">Skips {count(offset - position)}</Badge>
  );
}
