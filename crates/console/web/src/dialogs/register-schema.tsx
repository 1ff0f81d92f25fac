// Registers a schema as a new subject or as the next version of one, and checks it beforehand.

import { useState } from "preact/hooks";
import { change, request, toError, url } from "../api";
import { FormDialog } from "../components/dialog";
import { Field, Input, Select, TextArea } from "../components/fields";
import { Notice } from "../components/states";
import { sentence } from "../format";
import { SCHEMA_FORMATS } from "../records/payload";
import { navigate, pathTo } from "../router";

interface Verdict {
  compatible: boolean;
  reasons: string[];
}

/** `initial` is what the form starts with for an existing subject. */
export function RegisterSchema({ initial }: { initial?: { name: string; format: string; text: string } }) {
  const [name, setName] = useState(initial?.name ?? "");
  const [format, setFormat] = useState(initial?.format ?? "AVRO");
  const [text, setText] = useState(initial?.text ?? "");
  const [checked, setChecked] = useState<Verdict & { input: string }>();
  const input = JSON.stringify([name, format, text]);
  const check = async () => {
    const refusal = (thrown: unknown) => ({ compatible: false, reasons: [toError(thrown).message] });
    setChecked({ ...(await request<Verdict>("POST", url("schema/check", { name }), { format, text }).catch(refusal)), input });
  };
  const register = async () => {
    const { id } = await change<{ id: number }>("POST", url("schema/versions", { name }), { format, text });
    navigate(pathTo("schemas", name));
    return `${name} has the schema with ID ${id}.`;
  };
  const isEmpty = name === "" || text.trim() === "";
  return (
    <FormDialog
      title={initial ? `New version of ${name}` : "Create schema"}
      class="wide"
      submit="Register"
      disabled={isEmpty}
      onSubmit={register}
    >
      <div class="columns">
        <Field label="Subject" hint="orders-value for the values of the topic orders.">
          <Input value={name} set={setName} disabled={initial !== undefined} />
        </Field>
        <Field label="Format">
          <Select value={format} set={setFormat} options={SCHEMA_FORMATS} />
        </Field>
      </div>
      <Field label="Schema" hint="For references, metadata or rules, paste the body of a request to the registry.">
        <TextArea rows={14} value={text} set={setText} />
      </Field>
      <div>
        <button type="button" disabled={isEmpty} onClick={check}>
          Check
        </button>
      </div>
      {checked?.input === input && (
        <Notice tone={checked.compatible ? "info" : "bad"}>
          {checked.compatible ? "The schema is valid and compatible." : checked.reasons.map(sentence).join(" ")}
        </Notice>
      )}
    </FormDialog>
  );
}
