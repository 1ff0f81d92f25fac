// Sends a record again, with an edited value or as a tombstone.

import { useState } from "preact/hooks";
import { change, url, useApi } from "../api";
import { useCleanup } from "../cleanup";
import { FormDialog } from "../components/dialog";
import { Field, Input, TextArea } from "../components/fields";
import { Loaded, Notice } from "../components/states";
import { indentedText, Preview } from "../records/payload";
import { type Payload, recordsChanged } from "../records/scan";
import { setQuery } from "../router";

type Address = { name: string; partition: number; offset: number };

interface Draft {
  form: "text" | "crlf" | "base64" | "json" | "schema";
  text: string;
  /** Whether the text encodes to the stored bytes. */
  exact: boolean;
}

const HINTS = {
  text: undefined,
  crlf: "Its lines end with CRLF.",
  base64: "It is not plain text, so it is shown in Base64.",
  json: "An edit must be valid JSON, and is sent without white space.",
  schema: "This JSON is encoded with the record's own schema.",
};

async function produce(method: string, target: string, body?: unknown): Promise<string> {
  const stored = await change<{ partition: number; offset: number }>(method, target, body);
  setQuery({ record: "" });
  recordsChanged();
  return `Produced offset ${stored.offset} of partition ${stored.partition}.`;
}

export function Resend({ address }: { address: Address }) {
  const draft = useApi<Draft>(url("topic/draft", address), { poll: false });
  const [edited, setEdited] = useState<string>();
  const [topic, setTopic] = useState(address.name);
  const stored = draft.data?.text ?? "";
  const original = draft.data?.form === "schema" || draft.data?.form === "json" ? indentedText(stored) : stored;
  const text = edited ?? original;
  const value = text === original ? undefined : { form: draft.data?.form, text };
  const resend = () => produce("POST", url("topic/resend", address), { topic: topic.trim(), value });
  const place = topic.trim() === address.name ? `partition ${address.partition}` : "its key's partition in that topic";
  return (
    <FormDialog title="Edit and resend" class="wide" submit="Resend" disabled={!draft.data} onSubmit={resend}>
      <p>The new record goes to the end of {place}, with the same key and headers. The original stays.</p>
      <Field label="Topic">
        <Input required value={topic} set={setTopic} />
      </Field>
      <Loaded from={draft}>
        {({ form, exact }) => (
          <>
            {!exact && (
              <Notice tone="warn">
                An edit also changes other bytes of this value, such as its layout or fields that its schema lacks.
              </Notice>
            )}
            <Field label="Value" hint={HINTS[form]}>
              <TextArea rows={Math.min(20, Math.max(8, original.split("\n").length))} value={text} set={setEdited} />
            </Field>
          </>
        )}
      </Loaded>
    </FormDialog>
  );
}

export function DeleteKey({ address, payload }: { address: Address; payload: Payload }) {
  const { policy } = useCleanup(address.name);
  return (
    <FormDialog title="Delete this key?" submit="Send tombstone" danger onSubmit={() => produce("DELETE", url("topic/key", address))}>
      <p class="wrap">
        <Preview payload={payload} />
      </p>
      <p>
        A record with this key and a null value goes to partition {address.partition}. In a compacted topic, the key's earlier records there
        are then removed.
      </p>
      {policy?.includes("compact") === false && (
        <Notice tone="warn">This topic is not compacted, so those records stay until their retention ends.</Notice>
      )}
    </FormDialog>
  );
}
