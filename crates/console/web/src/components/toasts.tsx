// Short messages about the outcome of an action.

import { CircleAlert, CircleCheck } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { toError } from "../api";
import { sentence } from "../format";

interface Toast {
  id: number;
  text: string;
  failed: boolean;
}

let show: ((toast: Toast) => void) | undefined;
let nextId = 0;

export function report(text: string): void {
  show?.({ id: nextId++, text, failed: false });
}

export function reportFailure(thrown: unknown): void {
  show?.({ id: nextId++, text: sentence(toError(thrown).message), failed: true });
}

export function Toasts() {
  const [toasts, setToasts] = useState<Toast[]>([]);
  useEffect(() => {
    show = (toast) => {
      setToasts((shown) => [...shown.filter((it) => it.failed).slice(-2), toast]);
      setTimeout(() => setToasts((shown) => shown.filter((it) => it !== toast)), toast.failed ? 12_000 : 6000);
    };
  }, []);
  return (
    <div class="toasts" role="status">
      {toasts.map((toast) => (
        <div key={toast.id} class={toast.failed ? "toast bad" : "toast good"}>
          {toast.failed ? <CircleAlert /> : <CircleCheck />} <span>{toast.text}</span>
        </div>
      ))}
    </div>
  );
}
