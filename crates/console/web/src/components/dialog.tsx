// Modal dialogs. The browser's dialog element keeps the focus inside, closes on Escape and restores the focus.

import { X } from "lucide-preact";
import { type ComponentChildren, createContext } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { toError } from "../api";
import { sentence } from "../format";
import { Field, Input } from "./fields";
import { Notice } from "./states";
import { report } from "./toasts";

/** Removes the enclosing dialog. */
export const CloseContext = createContext<() => void>(() => {});

interface DialogProps {
  title: string;
  class?: "wide" | "drawer";
  children: ComponentChildren;
}

export function Dialog({ title, class: style, children }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  const close = useContext(CloseContext);
  const titleId = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={element} class={style} aria-labelledby={titleId} onClose={() => element.current?.isConnected && close()}>
      <header>
        <h2 id={titleId}>{title}</h2>
        <button type="button" class="icon" aria-label="Close" onClick={close}>
          <X />
        </button>
      </header>
      {children}
    </dialog>
  );
}

interface FormProps extends DialogProps {
  submit: string;
  danger?: boolean;
  disabled?: boolean;
  /** Returns the message to show once the dialog has closed, or nothing to keep it open. */
  onSubmit: () => Promise<string | undefined>;
}

export function FormDialog({ submit, danger, disabled, onSubmit, children, ...dialog }: FormProps) {
  const close = useContext(CloseContext);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<Error>();
  const run = async (event: Event) => {
    event.preventDefault();
    if (isBusy || disabled) return;
    setBusy(true);
    setError(undefined);
    try {
      const message = await onSubmit();
      if (message !== undefined) {
        report(message);
        close();
      }
    } catch (thrown) {
      setError(toError(thrown));
    }
    setBusy(false);
  };
  return (
    <Dialog {...dialog}>
      <form onSubmit={run}>
        <div class="body">{children}</div>
        {error && <Notice tone="bad">{sentence(error.message)}</Notice>}
        <footer>
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class={danger ? "primary danger" : "primary"} disabled={disabled} aria-busy={isBusy}>
            {submit}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}

/** Confirms a change that cannot be undone by having the user type `name`. */
export function ConfirmByName({ name, children, ...form }: FormProps & { name: string }) {
  const [typed, setTyped] = useState("");
  // An input cannot hold line breaks, which a group ID may have.
  const plain = (text: string) => text.replace(/\s+/g, " ").trim();
  return (
    <FormDialog {...form} danger disabled={plain(typed) !== plain(name)}>
      {children}
      <Field label="Type its name to confirm" hint={<code>{name}</code>}>
        <Input value={typed} set={setTyped} />
      </Field>
    </FormDialog>
  );
}
