// Shows a key, value or header as text, indented JSON or a hex dump.

import type { ComponentChildren } from "preact";
import { Badge } from "../components/badge";
import type { Payload, SchemaName } from "./scan";

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
const MAX_INDENT = 20;
/** The longest path that the server takes. */
const MAX_STEPS = 16;
export const SCHEMA_FORMATS = [
  ["AVRO", "Avro"],
  ["PROTOBUF", "Protobuf"],
  ["JSON", "JSON Schema"],
] as const;

/** One line. */
export function Preview({ payload }: { payload: Payload | null }) {
  if (!payload || payload.size === 0) return <em class="muted">{payload ? "empty" : "null"}</em>;
  return (
    <code>
      {payload.schema && <Badge tone="info">{schemaLabel(payload.schema)}</Badge>}
      {payload.omitted && <Badge tone="warn">unknown fields</Badge>}
      {payload.problem ? <Badge tone="warn">not decoded</Badge> : payload.binary && <Badge>binary</Badge>}{" "}
      {payload.binary ? payload.text.replace(/../g, "$& ") : payload.text}
      {payload.shown < payload.size && "…"}
    </code>
  );
}

/** `choose` gets the steps to a field whose name is clicked, such as `.items[*].sku`. */
export function Content({ payload, choose }: { payload: Payload; choose?: (steps: string) => void }) {
  return (
    <>
      {payload.schema && <p class="muted">Schema: {schemaLabel(payload.schema)}</p>}
      {payload.binary ? (
        <pre class="hex">{hexDump(payload.text)}</pre>
      ) : (
        <pre>{isJson(payload.text) ? indented(payload.text, choose) : payload.text}</pre>
      )}
    </>
  );
}

export function schemaLabel({ format, id }: SchemaName): string {
  return `${SCHEMA_FORMATS.find(([name]) => name === format)?.[1] ?? format}${id === null ? "" : `, ID ${id}`}`;
}

function isJson(text: string): boolean {
  try {
    return typeof JSON.parse(text) === "object";
  } catch {
    return false;
  }
}

/** Works on the text, because parsing would round large numbers and drop repeated keys. */
function layout<T>(json: string, literal: (token: string, kind: string, index: number, steps: string[]) => T): (string | T)[] {
  const tokens = json.match(JSON_TOKEN) ?? [];
  /** One for each open object or array. */
  const steps: string[] = [];
  const newline = () => `\n${"  ".repeat(Math.min(steps.length, MAX_INDENT))}`;
  return tokens.map((token, index) => {
    if (token === "{" || token === "[") {
      steps.push("[*]");
      return token + newline();
    }
    if (token === "}" || token === "]") {
      steps.pop();
      return newline() + token;
    }
    if (token === ",") return token + newline();
    if (token === ":") return ": ";
    const kind = tokens[index + 1] === ":" ? "name" : token.startsWith('"') ? "string" : "literal";
    if (kind === "name") steps[steps.length - 1] = step(JSON.parse(token));
    return literal(token, kind, index, steps);
  });
}

/** The step of a path to the field or header with this name. */
export function step(name: string): string {
  return /^[\w$@-]+$/.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`;
}

function indented(json: string, choose?: (steps: string) => void): ComponentChildren[] {
  return layout(json, (token, kind, index, steps) => {
    const path = kind === "name" && steps.length <= MAX_STEPS ? steps.join("") : "";
    return choose && path ? (
      <button key={index} type="button" class="link field-name" title="Show as a column" onClick={() => choose(path)}>
        {token}
      </button>
    ) : (
      <span key={index} class={`json-${kind}`}>
        {token}
      </span>
    );
  });
}

/** Indents JSON, and returns other text unchanged. */
export function indentedText(text: string): string {
  return isJson(text) ? layout(text, (token) => token).join("") : text;
}

function hexDump(hex: string): string {
  const rows = (hex.match(/.{1,32}/g) ?? []).map((row, index) => {
    const pairs = row.match(/../g) ?? [];
    const text = pairs.map((pair) => String.fromCharCode(Number.parseInt(pair, 16))).join("");
    return `${(index * 16).toString(16).padStart(4, "0")}  ${pairs.join(" ").padEnd(47)}  ${text.replace(/[^ -~]/g, ".")}`;
  });
  return rows.join("\n");
}
