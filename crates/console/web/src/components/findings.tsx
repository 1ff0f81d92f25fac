// The findings of the health model, each with its remedy.

import { sentence } from "../format";
import type { Finding } from "../types";

export function Findings({ findings }: { findings: Finding[] }) {
  return (
    <ul class="findings">
      {findings.map((it) => (
        <li key={it.message}>
          <WithCode text={`${sentence(it.message)}.`} /> <WithCode text={it.remedy} />
        </li>
      ))}
    </ul>
  );
}

/** Shows the parts between backticks as code. */
function WithCode({ text }: { text: string }) {
  return <span>{text.split("`").map((part, index) => (index % 2 === 1 ? <code key={part}>{part}</code> : part))}</span>;
}
