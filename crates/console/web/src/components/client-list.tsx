// The clients of the cluster or of one topic.

import { MonitorSmartphone } from "lucide-preact";
import { type Paged, url, useApi } from "../api";
import { bytes, compact, count, duration, UNKNOWN } from "../format";
import { setQuery, useQuery } from "../router";
import { Badge } from "./badge";
import { Select } from "./fields";
import { Filter } from "./filter";
import { Gaps } from "./gaps";
import { TopicNames } from "./name";
import { Empty, Loaded, NoMatch } from "./states";
import { type Column, Table, usePaging } from "./table";

interface TopicUse {
  name: string;
  secondsAgo: number;
}

interface Client {
  user: string;
  clientId: string;
  address: string;
  software: string;
  softwareVersion: string;
  connections: number;
  secondsAgo: number;
  requestRate: number;
  mainRequest: string;
  producedRate: number;
  fetchedRate: number;
  /** Milliseconds in each second. */
  throttleRate: number;
  written: TopicUse[];
  read: TopicUse[];
}

interface Listing extends Paged<Client> {
  supported: boolean;
  gaps?: string[];
  watched?: { broker: number; seconds: number }[];
}

const ago = (seconds?: number) => (seconds === undefined ? UNKNOWN : seconds < 2 ? "Now" : `${duration(seconds)} ago`);
const names = (topics: TopicUse[]) =>
  topics.length > 0 ? (
    <div class="topics">
      <TopicNames names={topics.map((it) => it.name)} />
    </div>
  ) : (
    UNKNOWN
  );

function TwoLines({ first, second }: { first: string; second: string }) {
  return (
    <div class="two-lines">
      <bdi>{first || UNKNOWN}</bdi>
      <bdi class="muted">{second}</bdi>
    </div>
  );
}

const THROTTLED: Column<Client> = {
  title: "Throttled",
  cell: (it) => (it.throttleRate > 0 ? <Badge tone="warn">{count(Math.ceil(it.throttleRate))} ms/s</Badge> : UNKNOWN),
  class: "number optional",
};
const COLUMNS: Column<Client>[] = [
  { title: "Client ID", cell: (it) => <TwoLines first={it.clientId} second={`${it.software} ${it.softwareVersion}`} />, class: "main" },
  { title: "User", cell: (it) => <TwoLines first={it.user} second={it.address} /> },
  {
    title: "Connections",
    cell: (it) => (it.connections > 0 ? count(it.connections) : <TwoLines first="Left" second={ago(it.secondsAgo)} />),
    class: "number optional",
  },
  { title: "Requests/s", cell: (it) => <TwoLines first={compact(it.requestRate)} second={it.mainRequest} />, class: "number" },
  { title: "In/s", cell: (it) => bytes(Math.round(it.producedRate)), class: "number optional" },
  { title: "Out/s", cell: (it) => bytes(Math.round(it.fetchedRate)), class: "number optional" },
  THROTTLED,
];
const CLUSTER_COLUMNS: Column<Client>[] = [
  ...COLUMNS,
  { title: "Writes", cell: (it) => names(it.written), class: "optional" },
  { title: "Reads", cell: (it) => names(it.read), class: "optional" },
];
const TOPIC_COLUMNS: Column<Client>[] = [
  ...COLUMNS,
  { title: "Last write", cell: (it) => ago(it.written[0]?.secondsAgo), class: "number" },
  { title: "Last read", cell: (it) => ago(it.read[0]?.secondsAgo), class: "number" },
];

const ORDERS = [
  ["", "Busiest first"],
  ["name", "Sort by client ID"],
  ["connections", "Most connections first"],
  ["requests", "Most requests first"],
  ["produced", "Most bytes in first"],
  ["fetched", "Most bytes out first"],
] as const;

export function ClientList({ topic }: { topic?: string }) {
  const paging = usePaging();
  const sort = useQuery()("sort") || undefined;
  const listing = useApi<Listing>(url("clients", { ...paging, topic, sort }));
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter clients" />
        <Select label="Order" value={sort ?? ""} set={(order) => setQuery({ sort: order, page: "" })} options={ORDERS} />
      </div>
      <Loaded from={listing}>{(data) => <Body listing={data} topic={topic} isFiltered={paging.q !== ""} />}</Loaded>
    </>
  );
}

function Body({ listing, topic, isFiltered }: { listing: Listing; topic?: string; isFiltered: boolean }) {
  if (!listing.supported) {
    return (
      <Empty icon={MonitorSmartphone} title="The brokers cannot tell who their clients are">
        This needs Milena, not Apache Kafka.
      </Empty>
    );
  }
  const periods = (listing.watched ?? []).map((it) => `${duration(it.seconds)} on broker ${it.broker}`);
  const isThrottled = listing.items.some((it) => it.throttleRate > 0);
  const columns = (topic ? TOPIC_COLUMNS : CLUSTER_COLUMNS).filter((it) => isThrottled || it !== THROTTLED);
  const id = (it: Client) => JSON.stringify([it.user, it.clientId, it.address, it.software, it.softwareVersion]);
  return (
    <>
      <Gaps gaps={listing.gaps} />
      {listing.total > 0 && <Table label="Clients" columns={columns} rows={listing} id={id} />}
      {listing.total === 0 && (isFiltered ? <NoMatch what="clients" /> : <Empty icon={MonitorSmartphone} title="No client is listed" />)}
      <p class="muted">
        This covers the last {periods.join(", ")}. Earlier clients are unknown. A rate covers the last 10 to 20 seconds, and all topics of
        its client.
      </p>
    </>
  );
}
