// Labelled form controls.

import { type ComponentChildren, createContext, type InputHTMLAttributes, type TextareaHTMLAttributes } from "preact";
import { useContext, useId } from "preact/hooks";

interface Bound {
  value: string;
  set: (value: string) => void;
}

/** The attributes that tie a control to its label and hint. */
const FieldContext = createContext<{ id?: string; "aria-describedby"?: string }>({});

export function Field({ label, hint, children }: { label: string; hint?: ComponentChildren; children: ComponentChildren }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <FieldContext.Provider value={{ id, "aria-describedby": hint ? `${id}-hint` : undefined }}>{children}</FieldContext.Provider>
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function Input({ set, ...rest }: Bound & InputHTMLAttributes<HTMLInputElement>) {
  return (
    <input
      autocomplete="off"
      spellcheck={false}
      {...useContext(FieldContext)}
      {...rest}
      onInput={(event) => set(event.currentTarget.value)}
    />
  );
}

export function TextArea({ set, ...rest }: Bound & TextareaHTMLAttributes<HTMLTextAreaElement>) {
  return <textarea spellcheck={false} {...useContext(FieldContext)} {...rest} onInput={(event) => set(event.currentTarget.value)} />;
}

/** Each option is a value and its label. */
export function Select({ value, set, options, label }: Bound & { options: readonly (readonly [string, string])[]; label?: string }) {
  return (
    <select {...useContext(FieldContext)} aria-label={label} value={value} onChange={(event) => set(event.currentTarget.value)}>
      {options.map(([option, text]) => (
        <option key={option} value={option}>
          {text}
        </option>
      ))}
    </select>
  );
}

export function Checkbox({ label, checked, set }: { label: string; checked: boolean; set: (checked: boolean) => void }) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={checked} onChange={(event) => set(event.currentTarget.checked)} /> {label}
    </label>
  );
}

/** The number in a numeric input, or null if it is empty. */
export function optionalNumber(text: string): number | null {
  return text === "" ? null : Number(text);
}
