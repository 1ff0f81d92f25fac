// The options of a topic, broker or group. Overrides come first.

import { Plus } from "lucide-preact";
import { url, useApi } from "../api";
import { EditOption, type Option } from "../dialogs/edit-option";
import { bytes, duration } from "../format";
import { useQuery } from "../router";
import { Action } from "./action";
import { Badge } from "./badge";
import { Filter, matches } from "./filter";
import { Loaded, NoMatch } from "./states";
import { type Column, Table } from "./table";

const SOURCES: Record<string, string> = {
  DEFAULT: "Default",
  STATIC_BROKER: "Broker file",
  DYNAMIC_BROKER: "Broker",
  DYNAMIC_DEFAULT_BROKER: "Cluster",
};
const OWN_SOURCES = { topic: "TOPIC", broker: "DYNAMIC_BROKER", group: "GROUP" };

export function Configs({ kind, name }: { kind: "topic" | "broker" | "group"; name: string }) {
  const options = useApi<Option[]>(url("configs", { kind, name }));
  const filter = useQuery()("q");
  const target = url("configs/alter", { kind, name });
  const isOverride = (option: Option) => option.source === OWN_SOURCES[kind];
  const rank = (option: Option) => (isOverride(option) ? 0 : option.source === "DEFAULT" ? 2 : 1);
  const columns: Column<Option>[] = [
    { title: "Option", cell: (it) => <code class="wrap">{it.name}</code>, class: "half" },
    { title: "Value", cell: (it) => <Value option={it} />, class: "half" },
    {
      title: "Source",
      cell: (it) => (isOverride(it) ? <Badge tone="info">Override</Badge> : <span class="muted">{SOURCES[it.source] ?? it.source}</span>),
      class: "optional",
    },
    {
      title: "Actions",
      class: "buttons",
      cell: (it) =>
        !it.readOnly && (
          <Action label="Edit" subject={it.name} class="small">
            <EditOption target={target} option={it} isOverride={isOverride(it)} />
          </Action>
        ),
    },
  ];
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter options" />
        <Action label="Set option" icon={Plus} class="end">
          <EditOption target={target} />
        </Action>
      </div>
      <Loaded from={options}>
        {(all) => {
          const rows = all.filter((it) => matches(it.name, filter)).sort((a, b) => rank(a) - rank(b));
          return rows.length === 0 ? (
            <NoMatch what="options" />
          ) : (
            <Table label="Options" columns={columns} rows={rows} id={(it) => it.name} />
          );
        }}
      </Loaded>
    </>
  );
}

function Value({ option: { name, value, sensitive } }: { option: Option }) {
  if (!value) return <span class="muted">{sensitive ? "hidden" : value === null ? "not set" : "empty"}</span>;
  const number = Number(value);
  const isReadable = number >= 1024 && number < Number.MAX_SAFE_INTEGER;
  const readable = !isReadable ? "" : name.endsWith(".ms") ? duration(number / 1000) : name.endsWith(".bytes") ? bytes(number) : "";
  return (
    <>
      <code class="wrap">{value}</code> {readable && <span class="muted nowrap">({readable})</span>}
    </>
  );
}
