// One subject: the text of a version, and its differences from another.

import { useMemo } from "preact/hooks";
import { url, useApi } from "../api";
import { Field, Select } from "../components/fields";
import { Header } from "../components/header";
import { Name } from "../components/name";
import { Loaded } from "../components/states";
import { Stats } from "../components/stats";
import { type Column, Table } from "../components/table";
import { diff } from "../diff";
import { UNKNOWN } from "../format";
import { indentedText } from "../records/payload";
import { setQuery, useQuery } from "../router";

interface Subject {
  versions: number[];
  compatibility: string | null;
}

interface Reference {
  name: string;
  subject: string;
  version: number;
}

interface Entry {
  id: number;
  schemaType?: string;
  schema: string;
  references?: Reference[];
}

const REFERENCE_COLUMNS: Column<Reference>[] = [
  { title: "Reference", cell: (it) => <code class="wrap">{it.name}</code>, class: "half" },
  { title: "Subject", cell: (it) => <Name section="schemas" name={it.subject} />, class: "main" },
  { title: "Version", cell: (it) => it.version, class: "number" },
];
const MARKS = { same: "  ", added: "+ ", removed: "- " };

export function Schema({ name }: { name: string }) {
  const subject = useApi<Subject>(url("schema", { name }));
  return (
    <>
      <Header title={name} parent={["Schemas", "/schemas"]} />
      <Loaded from={subject}>{(data) => <Versions name={name} {...data} />}</Loaded>
    </>
  );
}

function Versions({ name, versions, compatibility }: Subject & { name: string }) {
  const query = useQuery();
  const version = versions.find((it) => String(it) === query("version")) ?? versions.at(-1);
  const other = versions.find((it) => String(it) === query("compare") && it !== version);
  const entry = useApi<Entry>(url("schema/version", { name, version: version ?? 1 }), { poll: false });
  const base = useApi<Entry>(url("schema/version", { name, version: other ?? version ?? 1 }), { poll: false });
  const choices = [...versions].reverse().map((it) => [String(it), `Version ${it}`] as const);
  return (
    <>
      <div class="toolbar">
        <Field label="Show">
          <Select value={String(version)} set={(chosen) => setQuery({ version: chosen })} options={choices} />
        </Field>
        <Field label="Differences from">
          <Select
            value={String(other ?? "")}
            set={(compare) => setQuery({ compare })}
            options={[["", "None"], ...choices.filter(([it]) => it !== String(version))]}
          />
        </Field>
      </div>
      <Loaded from={entry}>
        {(shown) => (
          <>
            <Stats
              items={[
                ["ID", String(shown.id)],
                ["Type", shown.schemaType ?? "AVRO"],
                ["Compatibility", compatibility ?? UNKNOWN],
              ]}
            />
            <Loaded from={base}>{(before) => <Text before={other === undefined ? shown : before} after={shown} />}</Loaded>
            {shown.references && shown.references.length > 0 && (
              <Table label="References" columns={REFERENCE_COLUMNS} rows={shown.references} id={(it) => it.name} />
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

/** References are lines too, because a version may differ only in them. */
function linesOf({ schema, references }: Entry): string[] {
  const referenced = (references ?? []).map((it) => `// ${it.name}: version ${it.version} of ${it.subject}`);
  return [...referenced, ...indentedText(schema).trimEnd().split("\n")];
}

function Text({ before, after }: { before: Entry; after: Entry }) {
  const lines = useMemo(() => diff(linesOf(before), linesOf(after)), [before, after]);
  return (
    <pre class="card schema">
      {lines.map(({ kind, text }, index) => (
        <span key={index} class={kind}>
          {`${before === after ? "" : MARKS[kind]}${text}\n`}
        </span>
      ))}
    </pre>
  );
}
