/** What every page shares: the client, the user's permissions and the cluster status. */
import { type ComponentChild, createContext } from 'preact';
import { useContext } from 'preact/hooks';
import { type ClusterView, type IdentityView, QuorateClient } from '../../client/index.ts';

export type Session = IdentityView & { readonly client: QuorateClient };

export const SessionContext = createContext<Session | null>(null);
export const useSession = (): Session => useContext(SessionContext)!;

/**
 * Null unless the token has been rejected while a form has a draft. The page then stays, stops polling, and shows
 * this login form above the draft.
 */
export const LoginPromptContext = createContext<ComponentChild>(null);

export const ClusterContext = createContext<{ readonly cluster: ClusterView; refresh(): void } | null>(null);
/** Only for pages that need the monitor role. */
export const useCluster = () => useContext(ClusterContext)!;

/** Returns a client that uses only the node that served the page. Other nodes are other origins. */
export function connect(token: string | null): QuorateClient {
  const endpoints = [location.origin + location.pathname.replace(/\/ui\/$/, '')];
  return new QuorateClient({ endpoints, direct: false, coalesce: false, timeoutMs: 6_000, ...(token && { token }) });
}
