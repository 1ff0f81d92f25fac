// Converts exported JSON lines to CSV (RFC 4180).

type Bytes = string | { base64: string } | null;

interface Line {
  partition: number;
  offset: number;
  timestamp: number;
  key: Bytes;
  value: Bytes;
  headers: unknown[];
  transaction?: string;
  cells?: (string | null)[];
  decoded?: Record<"key" | "value", string | null>;
}

/** Chosen columns replace the value and the headers. The byte order mark makes Excel read the file as UTF-8. */
export function csvHeading(columns: string[]): string {
  return `\ufeffpartition,offset,timestamp,transaction,key,${columns.length > 0 ? columns.map(cell).join(",") : "value,headers"}\r\n`;
}

export function csvRows(jsonLines: string): string {
  const lines: Line[] = jsonLines.split("\n").flatMap((line) => (line === "" ? [] : [JSON.parse(line)]));
  const row = (it: Line) => {
    const texts = [it.decoded?.value ?? it.value, it.headers.length > 0 ? JSON.stringify(it.headers) : null];
    return `${[it.partition, it.offset, it.timestamp, it.transaction ?? "", cell(it.decoded?.key ?? it.key), ...(it.cells?.map(fieldCell) ?? texts.map(cell))].join(",")}\r\n`;
  };
  return lines.map(row).join("");
}

/** A negative number is no formula, and must stay a number. */
function fieldCell(text: string | null): string {
  return text !== null && /^-\d+(\.\d+)?([eE][-+]?\d+)?$/.test(text) ? `"${text}"` : cell(text);
}

/**
 * A spreadsheet runs a cell that starts with one of `=+-@` as a formula, so an apostrophe precedes that character. In locales whose
 * separator is not the comma, a cell also starts after a semicolon, a tab or a line break, whatever the quotes say.
 */
function cell(bytes: Bytes): string {
  if (bytes === null) return "";
  const text = typeof bytes === "string" ? printable(bytes) : `base64:${bytes.base64}`;
  return `"${text.replace(/(^|[;\t\r\n])([ "]*[=+\-@])/g, "$1'$2").replaceAll('"', '""')}"`;
}

/** Valid UTF-8 with control characters, such as a small binary integer, is binary data too. */
function printable(text: string): string {
  if (!/[^\P{Cc}\t\r\n]/u.test(text)) return text;
  return `base64:${btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""))}`;
}
