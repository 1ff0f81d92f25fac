// The state of a key, a value and the headers in the Produce dialog, which starts empty or from a stored record.

import { useState } from "preact/hooks";
import { parsePairs } from "../properties";
import { indentedText, schemaLabel } from "./payload";
import type { SchemaName } from "./scan";

/** A stored key or value as text. */
export interface Draft {
  form: "text" | "crlf" | "base64" | "json" | "schema";
  text: string;
  /** Whether the text encodes to the stored bytes, apart from the white space in JSON. */
  exact: boolean;
  isNull: boolean;
  hasSchemaId: boolean;
}

export type RecordDraft = Draft & { key: Draft; headers: string[]; ownHeaders: number[] };

const STORED_FORMS = {
  text: "Text, as stored",
  crlf: "Text with CRLF, as stored",
  base64: "Base64, as stored",
  json: "JSON, as stored",
  schema: "JSON with its own schema",
};

interface Origin {
  draft?: Draft;
  /** The latest schema of this part in the topic that receives the record. */
  schema?: SchemaName | null;
  /** Whether that topic is another one than the stored record's. */
  isMoved: boolean;
}

export function usePart(part: "key" | "value", { draft, schema, isMoved }: Origin) {
  const stored = draft?.isNull ? undefined : draft;
  const isJson = stored?.form === "json" || stored?.form === "schema";
  const original = part === "value" && isJson ? indentedText(stored.text) : (stored?.text ?? "");
  const [text, setText] = useState(original);
  const [chosen, setFormat] = useState(draft?.isNull && part === "value" ? "null" : "");
  const isEdited = text !== original;
  // Protobuf from a file has no schema ID, so the server checks whether those bytes decode.
  const isEncoded = schema?.id === null ? stored?.form === "schema" || stored?.form === "base64" : stored?.hasSchemaId;
  const lacksSchema = Boolean(schema) && !isEncoded && (isEdited || isMoved);
  // An unedited key keeps its bytes, which identify its records.
  const staysAsStored = stored && (!lacksSchema || stored.form === "base64" || (part === "key" && !isEdited));

  const formats: [string, string][] = [];
  if (stored) formats.push(["stored", STORED_FORMS[stored.form]]);
  if (schema) formats.push(["schema", `JSON as ${schemaLabel(schema)}`]);
  formats.push(["text", "Text"], ["base64", "Base64"]);
  if (part === "value") formats.push(["null", "Null (tombstone)"]);
  const usual = staysAsStored ? "stored" : schema ? "schema" : "text";
  const format = formats.some(([name]) => name === chosen) ? chosen : usual;

  const isKept = format === "stored" && !isEdited;
  const isNull = format === "null" || (part === "key" && text === "" && !isKept);
  const content = format === "stored" ? { form: stored?.form, text } : { [format]: text };
  return {
    text,
    setText,
    format,
    setFormat,
    formats,
    lines: original.split("\n").length,
    /** For the request. It is undefined if the stored bytes are kept. */
    data: isNull ? "null" : isKept ? undefined : content,
    skipsSchema: !isNull && (format === "stored" ? lacksSchema : format === "text" && Boolean(schema)),
    changesOtherBytes: stored?.exact === false,
  };
}

/** An unedited line stands for the stored header with its index, whose bytes the line may not be able to show. */
export function editedHeaders(text: string, stored: string[]): (number | [string, string])[] {
  const unused: (string | null)[] = [...stored];
  return text.split("\n").flatMap((line, number): (number | [string, string])[] => {
    const index = unused.indexOf(line);
    if (index < 0) return parsePairs(line, number + 1);
    unused[index] = null;
    return [index];
  });
}
