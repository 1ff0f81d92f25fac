// What the server says about the user and its own configuration.

import { createContext } from "preact";
import { useContext } from "preact/hooks";

export interface Session {
  loggedIn: boolean;
  user: string | null;
  bootstrapServers: string | null;
  mechanisms: string[];
  hasSingleSignOn: boolean;
  readOnly: boolean;
  hasConnect: boolean;
  hasRegistry: boolean;
  version: string;
}

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("useSession needs a SessionContext");
  return session;
}
