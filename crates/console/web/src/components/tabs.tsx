// Links to the tabs of a page.

import { words } from "../format";

/** The tab in the path if there is such a tab, else the first. */
export function chooseTab<T extends string>(tabs: readonly [T, ...T[]], wanted: string | undefined): T {
  return tabs.find((tab) => tab === wanted) ?? tabs[0];
}

export function Tabs({ base, tabs, current }: { base: string; tabs: readonly string[]; current: string }) {
  return (
    <nav class="tabs" aria-label="Tabs">
      {tabs.map((tab, index) => (
        <a key={tab} href={index === 0 ? base : `${base}/${tab}`} aria-current={tab === current && "page"}>
          {words(tab)}
        </a>
      ))}
    </nav>
  );
}
