// One record in full, as far as a browser can show it.

import { Copy, Download, Pencil, Trash2 } from "lucide-preact";
import { url, useApi } from "../api";
import { Action } from "../components/action";
import { Dialog } from "../components/dialog";
import { Loaded, Notice } from "../components/states";
import { Stats } from "../components/stats";
import { type Column, Table } from "../components/table";
import { report, reportFailure } from "../components/toasts";
import { DeleteKey, Resend } from "../dialogs/resend";
import { bytes, count, timestamp, words } from "../format";
import { useSession } from "../session";
import { OutcomeNotice } from "./outcome";
import { Content, Preview, step } from "./payload";
import type { Decoders, KafkaRecord, Payload } from "./scan";

type Header = KafkaRecord["headers"][number];

const headerColumns = (addColumn: (path: string) => void): Column<Header>[] => [
  {
    title: "Name",
    cell: ({ name }) =>
      name.binary || name.shown < name.size ? (
        <Preview payload={name} />
      ) : (
        <button type="button" class="link field-name" title="Show as a column" onClick={() => addColumn(`headers${step(name.text)}`)}>
          <Preview payload={name} />
        </button>
      ),
    class: "half",
  },
  { title: "Value", cell: (it) => <Preview payload={it.value} />, class: "half" },
];

interface Props {
  topic: string;
  partition: number;
  offset: number;
  decoders: Decoders;
  isWritable: boolean;
  addColumn: (path: string) => void;
}

export function RecordDetail({ topic, partition, offset, decoders, isWritable, addColumn }: Props) {
  const { readOnly } = useSession();
  const address = { name: topic, partition, offset };
  const record = useApi<KafkaRecord>(url("topic/record", { ...address, ...decoders }), { poll: false });
  return (
    <Dialog title="Record" class="drawer">
      <div class="body">
        <Loaded from={record}>
          {({ key, value, headers, headerCount, timestamp: time, transaction }) => (
            <>
              <OutcomeNotice transaction={transaction} />
              <Stats
                items={[
                  ["Partition", String(partition)],
                  ["Offset", String(offset)],
                  ["Timestamp", timestamp(time)],
                ]}
              />
              {isWritable && !readOnly && (
                <div class="actions">
                  <Action label="Edit and resend" icon={Pencil}>
                    <Resend address={address} />
                  </Action>
                  {key && value && (
                    <Action label="Delete this key" icon={Trash2} class="danger">
                      <DeleteKey address={address} payload={key} />
                    </Action>
                  )}
                </div>
              )}
              <Part part="key" payload={key} download={url("topic/download", { ...address, part: "key" })} addColumn={addColumn} />
              <Part part="value" payload={value} download={url("topic/download", { ...address, part: "value" })} addColumn={addColumn} />
              <section class="part">
                <header>
                  <h3>Headers</h3>
                  <span class="muted">
                    {headers.length < headerCount && `the first ${headers.length} of `}
                    {headerCount === 0 ? "none" : count(headerCount)}
                  </span>
                </header>
                {headerCount > 0 && (
                  <Table label="Headers" columns={headerColumns(addColumn)} rows={headers} id={(it) => headers.indexOf(it)} />
                )}
              </section>
            </>
          )}
        </Loaded>
      </div>
    </Dialog>
  );
}

interface PartProps {
  part: "key" | "value";
  payload: Payload | null;
  download: string;
  addColumn: (path: string) => void;
}

function Part({ part, payload, download, addColumn }: PartProps) {
  const isWhole = payload?.shown === payload?.size;
  const copy = (text: string) => navigator.clipboard.writeText(text).then(() => report(`Copied the ${part}.`), reportFailure);
  return (
    <section class="part" aria-label={words(part)}>
      <header>
        <h3>{words(part)}</h3>
        <span class="muted">
          {payload && !isWhole && `the first ${bytes(payload.shown)} of `}
          {payload ? bytes(payload.size) : "null"}
          {payload?.binary && ", binary"}
        </span>
        {payload && payload.size > 0 && (
          <span class="actions end">
            {isWhole && !payload.binary && isSecureContext && (
              <button type="button" class="small" onClick={() => copy(payload.text)}>
                <Copy /> Copy
              </button>
            )}
            <a class="button small" href={download} download>
              <Download /> Download
            </a>
          </span>
        )}
      </header>
      {payload?.problem && <Notice tone="warn">Not decoded: {payload.problem}.</Notice>}
      {payload && payload.size > 0 && <Content payload={payload} choose={(steps) => addColumn(part + steps)} />}
    </section>
  );
}
