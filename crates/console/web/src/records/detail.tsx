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
  {
    title: "Value",
    cell: ({ name, value }) => (
      <>
        {value?.text.includes("\n") ? (
          <pre class="trace">
            {value.text}
            {value.shown < value.size && "…"}
          </pre>
        ) : (
          <Preview payload={value} />
        )}
        {!name.binary && <AsInteger payload={value} choose={() => addColumn(`int(headers${step(name.text)})`)} />}
      </>
    ),
    class: "half",
  },
];

interface Props {
  topic: string;
  partition: number;
  offset: number;
  decoders: Decoders;
  isWritable: boolean;
  isLetter: boolean;
  addColumn: (path: string) => void;
}

export function RecordDetail({ topic, partition, offset, decoders, isWritable, isLetter, addColumn }: Props) {
  const { readOnly } = useSession();
  const address = { name: topic, partition, offset };
  const record = useApi<KafkaRecord>(url("topic/record", { ...address, ...decoders }), { poll: false });
  return (
    <Dialog title="Record" class="drawer">
      <div class="body">
        <Loaded from={record}>
          {({ key, value, headers, headerCount, timestamp: time, transaction, cause }) => (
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
                    <Resend address={address} cause={cause} isLetter={isLetter} />
                  </Action>
                  {key && value && !isLetter && (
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
            <AsInteger payload={payload} choose={() => addColumn(`int(${part})`)} />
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
      {payload?.omitted && <Notice tone="warn">The .proto file lacks {payload.omitted}. Such fields are not shown.</Notice>}
      {payload && payload.size > 0 && <Content payload={payload} choose={(steps) => addColumn(part + steps)} />}
    </section>
  );
}

/** Offers to read four or eight binary bytes as Java writes an integer. */
function AsInteger({ payload, choose }: { payload: Payload | null; choose: () => void }) {
  if (!payload?.binary || (payload.size !== 4 && payload.size !== 8)) return null;
  return (
    <button type="button" class="small" title="Show as a column of integers" onClick={choose}>
      As integer: {BigInt.asIntN(payload.size * 8, BigInt(`0x${payload.text}`)).toString()}
    </button>
  );
}
