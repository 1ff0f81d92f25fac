// Sends a record again, with an edited value or as a tombstone.

import { url, useApi } from "../api";
import { useCleanup } from "../cleanup";
import { Dialog, FormDialog } from "../components/dialog";
import { Loaded, Notice } from "../components/states";
import type { RecordDraft } from "../records/draft";
import { Preview } from "../records/payload";
import type { Payload } from "../records/scan";
import { type Address, type Original, Produce, produce } from "./produce";

export function Resend({ address, cause, isLetter }: Omit<Original, "draft">) {
  const draft = useApi<RecordDraft>(url("topic/draft", address), { poll: false });
  if (draft.data) return <Produce name={address.name} original={{ address, cause, isLetter, draft: draft.data }} />;
  return (
    <Dialog title="Edit and resend" class="wide">
      <div class="body">
        <Loaded from={draft}>{() => null}</Loaded>
      </div>
    </Dialog>
  );
}

export function DeleteKey({ address, payload }: { address: Address; payload: Payload }) {
  const { policy } = useCleanup(address.name);
  return (
    <FormDialog title="Delete this key?" submit="Send tombstone" danger onSubmit={() => produce("DELETE", url("topic/key", address))}>
      <p class="wrap">
        <Preview payload={payload} />
      </p>
      <p>
        A record with this key and a null value goes to partition {address.partition}. In a compacted topic, the key's earlier records there
        are then removed.
      </p>
      {policy?.includes("compact") === false && (
        <Notice tone="warn">This topic is not compacted, so those records stay until their retention ends.</Notice>
      )}
    </FormDialog>
  );
}
