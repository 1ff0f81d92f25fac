// The records of a dead-letter topic with their causes, and their replay.

import { change, url, useApi } from "../api";
import { Action } from "../components/action";
import { Badge } from "../components/badge";
import { FormDialog } from "../components/dialog";
import { Header } from "../components/header";
import { PendingLetters } from "../components/pending-letters";
import { Loaded } from "../components/states";
import type { Column } from "../components/table";
import { plural, UNKNOWN } from "../format";
import { KEY, RecordBrowser } from "../records/browser";
import type { KafkaRecord } from "../records/scan";
import { pathTo } from "../router";
import type { TopicSummary } from "../types";

export function DeadLetterTopic({ name }: { name: string }) {
  const topic = useApi<TopicSummary>(url("topic", { name }));
  const columns: Column<KafkaRecord>[] = [
    KEY,
    {
      title: "Cause",
      cell: (it) => <span title={it.cause?.message ?? undefined}>{it.cause?.message ?? UNKNOWN}</span>,
      class: "main clipped",
    },
    { title: "Original", cell: (it) => <Original record={it} />, class: "key optional" },
    { title: "Written by", cell: (it) => it.cause?.source ?? UNKNOWN, class: "key optional" },
    { title: "Deliveries", cell: (it) => it.cause?.deliveries ?? UNKNOWN, class: "number key optional" },
    { title: "Actions", cell: (it) => <Replay topic={name} record={it} />, class: "buttons" },
  ];
  const records = topic.data?.records;
  return (
    <>
      <Header
        title={name}
        parent={["Dead letters", "/dead-letters"]}
        badges={records != null && <Badge>{plural(records, "record")}</Badge>}
      >
        <a class="button" href={pathTo("topics", name)}>
          Open as a topic
        </a>
      </Header>
      <Loaded from={topic}>
        {(data) => (
          <>
            <PendingLetters name={name} />
            <RecordBrowser topic={name} partitions={data.partitions} columns={columns} isWritable={!data.internal} hasLetters />
          </>
        )}
      </Loaded>
    </>
  );
}

function Original({ record: { cause } }: { record: KafkaRecord }) {
  if (!cause) return UNKNOWN;
  const place = new URLSearchParams({ record: `${cause.partition}-${cause.offset}` });
  return (
    <a href={`${pathTo("topics", cause.topic)}?${place}`}>
      {cause.topic}-{cause.partition} @ {cause.offset}
    </a>
  );
}

function Replay({ topic, record: { cause, partition, offset } }: { topic: string; record: KafkaRecord }) {
  if (!cause) return null;
  const replay = async () => {
    const address = { name: topic, partition, offset };
    const stored = await change<{ partition: number; offset: number }>(
      "POST",
      cause.needsConfirmation ? url("dead-letters/replay-letter", { ...address, to: cause.topic }) : url("dead-letters/replay", address),
    );
    return `Replayed as offset ${stored.offset} of ${cause.topic}-${stored.partition}.`;
  };
  return (
    <Action label="Replay" subject={`offset ${offset} of partition ${partition}`} class="small">
      <FormDialog title="Replay this record?" submit="Replay" onSubmit={replay}>
        <p>
          A copy without the cause headers is produced to <strong>{cause.topic}</strong>. Every group that reads that topic receives it. The
          dead letter stays here, and a later replay of all letters sends it again.
        </p>
      </FormDialog>
    </Action>
  );
}
