// Produces one record.

import { useState } from "preact/hooks";
import { change, url } from "../api";
import { FormDialog } from "../components/dialog";
import { Field, Input, optionalNumber, Select, TextArea } from "../components/fields";
import { parsePairs } from "../properties";
import { recordsChanged } from "../records/browser";
import type { TopicSummary } from "../types";

const KEY_FORMATS = [
  ["text", "Text"],
  ["base64", "Base64"],
] as const;
const VALUE_FORMATS = [...KEY_FORMATS, ["null", "Null (tombstone)"]] as const;

export function Produce({ topic }: { topic: TopicSummary }) {
  const [key, setKey] = useState("");
  const [keyFormat, setKeyFormat] = useState("text");
  const [value, setValue] = useState("");
  const [valueFormat, setValueFormat] = useState("text");
  const [headers, setHeaders] = useState("");
  const [partition, setPartition] = useState("");
  const produce = async () => {
    const stored = await change<{ partition: number; offset: number }>("POST", url("topic/records", { name: topic.name }), {
      key: key === "" ? null : { [keyFormat]: key },
      value: valueFormat === "null" ? null : { [valueFormat]: value },
      headers: parsePairs(headers),
      partition: optionalNumber(partition),
    });
    recordsChanged();
    return `Produced offset ${stored.offset} of partition ${stored.partition}.`;
  };
  return (
    <FormDialog title={`Produce to ${topic.name}`} class="wide" submit="Produce" onSubmit={produce}>
      <Field label="Key" hint="An empty key is sent as null.">
        <Input value={key} set={setKey} />
      </Field>
      <Field label="Value">
        <TextArea rows={7} disabled={valueFormat === "null"} value={value} set={setValue} />
      </Field>
      <Field label="Headers" hint="One name=value on each line.">
        <TextArea rows={2} value={headers} set={setHeaders} />
      </Field>
      <div class="columns">
        <Field label="Key format">
          <Select value={keyFormat} set={setKeyFormat} options={KEY_FORMATS} />
        </Field>
        <Field label="Value format">
          <Select value={valueFormat} set={setValueFormat} options={VALUE_FORMATS} />
        </Field>
        <Field label="Partition">
          <Input type="number" min={0} max={topic.partitions - 1} placeholder="Automatic" value={partition} set={setPartition} />
        </Field>
      </div>
    </FormDialog>
  );
}
