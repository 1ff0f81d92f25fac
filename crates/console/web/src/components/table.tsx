// Tables, and the buttons that page through long ones.

import { ChevronLeft, ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { Paged } from "../api";
import { count } from "../format";
import { setQuery, useQuery } from "../router";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Any of `number` (right-aligned), `main` (takes the spare width), `optional` (hidden on narrow screens) and `buttons`. */
  class?: string;
  /** A share of the table's width, such as `25%`. */
  width?: string;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[] | Paged<T>;
  id: (row: T) => string | number;
}

export function Table<T>({ label, columns, rows, id }: Props<T>) {
  return (
    <div class="card table">
      <div class="scroll">
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map((column) => (
                <th
                  key={column.title}
                  scope="col"
                  class={column.class}
                  style={{ width: column.width }}
                  title={column.width && column.title}
                >
                  <span>{column.title}</span>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {(Array.isArray(rows) ? rows : rows.items).map((row) => (
              <tr key={id(row)}>
                {columns.map((column) => (
                  <td key={column.title} class={column.class} style={{ width: column.width }}>
                    {column.cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {!Array.isArray(rows) && rows.total > rows.pageSize && <Pager {...rows} />}
    </div>
  );
}

/** The API parameters for the filter and page in the URL, where pages count from 1. */
export function usePaging(): { q: string; page: number } {
  const query = useQuery();
  return { q: query("q"), page: /^[1-9]\d{0,8}$/.test(query("page")) ? Number(query("page")) - 1 : 0 };
}

function Pager({ total, page, pageSize }: Paged<unknown>) {
  const end = Math.min(total, (page + 1) * pageSize);
  return (
    <nav class="pager" aria-label="Pages">
      <span>
        {count(page * pageSize + 1)}–{count(end)} of {count(total)}
      </span>
      <button type="button" class="small" disabled={page === 0} onClick={() => setQuery({ page: String(page) })}>
        <ChevronLeft /> Previous
      </button>
      <button type="button" class="small" disabled={end === total} onClick={() => setQuery({ page: String(page + 2) })}>
        Next <ChevronRight />
      </button>
    </nav>
  );
}
