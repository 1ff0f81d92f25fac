// The dead-letter topics of applications, share groups and sink connectors.

import { MailCheck } from "lucide-preact";
import { useState } from "preact/hooks";
import { url, useApi } from "../api";
import { Badge } from "../components/badge";
import { Input } from "../components/fields";
import { Header } from "../components/header";
import { Name } from "../components/name";
import { Empty, Loaded, Notice } from "../components/states";
import { type Column, Table } from "../components/table";
import { count } from "../format";
import { navigate, pathTo } from "../router";

interface Queue {
  name: string;
  exists: boolean;
  records: number | null;
  sources: { kind: "group" | "connector"; name: string }[];
}

const COLUMNS: Column<Queue>[] = [
  { title: "Topic", cell: (it) => <Name section="dead-letters" name={it.name} />, class: "half" },
  {
    title: "Written by",
    class: "half",
    cell: (it) =>
      it.sources.length === 0 ? (
        <span class="muted">an application</span>
      ) : (
        it.sources.map(({ kind, name }) => (
          <div key={`${kind} ${name}`}>
            <span class="muted">{kind}</span> <Name section={`${kind}s`} name={name} />
          </div>
        ))
      ),
  },
  { title: "Records", cell: (it) => (it.exists ? count(it.records) : <Badge tone="bad">Topic not found</Badge>), class: "number" },
];

export function DeadLetters() {
  const list = useApi<{ topics: Queue[]; warnings: string[] }>(url("dead-letters"));
  const [other, setOther] = useState("");
  const open = (event: Event) => {
    event.preventDefault();
    navigate(pathTo("dead-letters", other.trim()));
  };
  return (
    <>
      <Header title="Dead letters">
        <form class="actions nowrap" onSubmit={open}>
          <Input required aria-label="Another topic" placeholder="Another topic" value={other} set={setOther} />
          <button type="submit">Open</button>
        </form>
      </Header>
      <Loaded from={list}>
        {({ topics, warnings }) => (
          <>
            {warnings.map((warning) => (
              <Notice key={warning} tone="warn">
                {warning}
              </Notice>
            ))}
            {topics.length > 0 ? (
              <Table label="Dead-letter topics" columns={COLUMNS} rows={topics} id={(it) => it.name} />
            ) : (
              <Empty icon={MailCheck} title="No dead-letter topics">
                <p>A share group or sink connector keeps the records that it cannot process if it has this option:</p>
                <code class="command">errors.deadletterqueue.topic.name</code>
                <p>An application's topic is listed if its name ends with DLT or DLQ. Open any other by its name.</p>
              </Empty>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}
