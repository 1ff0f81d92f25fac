// Creates a topic and opens it.

import { useState } from "preact/hooks";
import { change, url } from "../api";
import { FormDialog } from "../components/dialog";
import { Field, Input, optionalNumber, Select, TextArea } from "../components/fields";
import { parsePairs } from "../properties";
import { navigate, pathTo } from "../router";

const DAY_MS = 86_400_000;
const POLICIES = [
  ["", "Broker default"],
  ["delete", "Delete old records"],
  ["compact", "Keep the latest per key"],
  ["compact,delete", "Both"],
] as const;
const RETENTIONS = [
  ["", "Broker default"],
  [String(DAY_MS / 24), "1 hour"],
  [String(DAY_MS), "1 day"],
  [String(7 * DAY_MS), "7 days"],
  [String(30 * DAY_MS), "30 days"],
  ["-1", "Forever"],
] as const;

export function CreateTopic() {
  const [name, setName] = useState("");
  const [partitions, setPartitions] = useState("");
  const [factor, setFactor] = useState("");
  const [policy, setPolicy] = useState("");
  const [retention, setRetention] = useState("");
  const [others, setOthers] = useState("");
  const create = async () => {
    const chosen = Object.entries({ "cleanup.policy": policy, "retention.ms": retention }).filter(([, value]) => value !== "");
    const configs = Object.fromEntries([...chosen, ...parsePairs(others)]);
    const topic = name.trim();
    await change("POST", url("topic/create", { name: topic }), {
      partitions: optionalNumber(partitions),
      replicationFactor: optionalNumber(factor),
      configs,
    });
    navigate(pathTo("topics", topic));
    return `Created topic ${topic}.`;
  };
  return (
    <FormDialog title="Create topic" submit="Create" onSubmit={create}>
      <Field label="Name" hint="Letters, digits, dots, underscores and hyphens.">
        <Input required maxLength={249} value={name} set={setName} />
      </Field>
      <div class="columns">
        <Field label="Partitions">
          <Input type="number" min={1} max={1_000_000} placeholder="Broker default" value={partitions} set={setPartitions} />
        </Field>
        <Field label="Replication factor">
          <Input type="number" min={1} max={32_767} placeholder="Broker default" value={factor} set={setFactor} />
        </Field>
        <Field label="Cleanup policy">
          <Select value={policy} set={setPolicy} options={POLICIES} />
        </Field>
        <Field label="Retention">
          <Select value={retention} set={setRetention} options={RETENTIONS} />
        </Field>
      </div>
      <Field label="Other options" hint="One name=value on each line. Durations and sizes may have units, such as 7d or 1GiB.">
        <TextArea rows={3} placeholder="min.insync.replicas=2" value={others} set={setOthers} />
      </Field>
    </FormDialog>
  );
}
