// A button for a change. It opens a dialog, and is absent in read-only mode.

import type { LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useSession } from "../session";
import { CloseContext } from "./dialog";

interface Props {
  label: string;
  /** Distinguishes the buttons of different rows for screen readers. */
  subject?: string;
  icon?: LucideIcon;
  class?: string;
  /** Hides the button, but not a dialog that is open. */
  hidden?: boolean;
  /** The dialog. */
  children: ComponentChildren;
}

export function Action({ label, subject, icon: Icon, class: style, hidden, children }: Props) {
  const [isOpen, setOpen] = useState(false);
  if (useSession().readOnly) return null;
  return (
    <>
      {!hidden && (
        <button type="button" class={style} aria-label={subject && `${label} ${subject}`} onClick={() => setOpen(true)}>
          {Icon && <Icon />}
          {label}
        </button>
      )}
      {isOpen && <CloseContext.Provider value={() => setOpen(false)}>{children}</CloseContext.Provider>}
    </>
  );
}
