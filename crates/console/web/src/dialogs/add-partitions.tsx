// Raises the partition count of a topic.

import { useState } from "preact/hooks";
import { change, url } from "../api";
import { FormDialog } from "../components/dialog";
import { Field, Input } from "../components/fields";
import { Notice } from "../components/states";
import type { TopicSummary } from "../types";

export function AddPartitions({ topic: { name, partitions } }: { topic: TopicSummary }) {
  const [total, setTotal] = useState(String(partitions + 1));
  const add = async () => {
    await change("POST", url("topic/partitions", { name }), { total: Number(total) });
    return `${name} now has ${total} partitions.`;
  };
  return (
    <FormDialog title="Add partitions" submit="Add partitions" onSubmit={add}>
      <Field label="New total" hint={`The topic has ${partitions}.`}>
        <Input type="number" required min={partitions + 1} max={1_000_000} value={total} set={setTotal} />
      </Field>
      <Notice tone="warn">Partitions cannot be removed, and new records of a key may go to another partition than its earlier ones.</Notice>
    </FormDialog>
  );
}
