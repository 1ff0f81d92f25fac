// Links to topics, groups, connectors and brokers.

import { pathTo } from "../router";

const MAX_LISTED = 2;

export function Name({ section, name, tab }: { section: string; name: string; tab?: string }) {
  return (
    <a class="name" href={pathTo(section, name, tab)}>
      {name.trim() === "" ? <em>(blank)</em> : name}
    </a>
  );
}

export function TopicNames({ names }: { names: string[] }) {
  return (
    <span class="list">
      {names.slice(0, MAX_LISTED).map((name) => (
        <Name key={name} section="topics" name={name} />
      ))}
      {names.length > MAX_LISTED && <span class="muted">+{names.length - MAX_LISTED} more</span>}
    </span>
  );
}
