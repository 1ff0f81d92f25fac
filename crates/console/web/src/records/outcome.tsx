// Marks the records that a `read_committed` consumer does not get.

import { Badge } from "../components/badge";
import { Notice } from "../components/states";
import type { KafkaRecord } from "./scan";

const OUTCOMES = {
  aborted: { label: "Aborted", tone: "bad", text: "Its transaction was aborted, so read_committed consumers skip it." },
  unsettled: { label: "Unsettled", tone: "warn", text: "Its transaction, or an earlier one, was still open. It may yet be aborted." },
} as const;

type Props = Pick<KafkaRecord, "transaction">;

export function OutcomeBadge({ transaction }: Props) {
  if (!transaction) return null;
  const { label, tone, text } = OUTCOMES[transaction];
  return (
    <>
      {" "}
      <Badge tone={tone} title={text}>
        {label}
      </Badge>
    </>
  );
}

export function OutcomeNotice({ transaction }: Props) {
  return transaction ? <Notice tone={OUTCOMES[transaction].tone}>{OUTCOMES[transaction].text}</Notice> : null;
}
