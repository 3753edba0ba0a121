/** Loads data for a component and keeps it current. */
import { useCallback, useContext, useEffect, useRef, useState } from 'preact/hooks';
import { hasCode } from '../../client/errors.ts';
import { useVisible } from './hooks.ts';
import { Poller } from './poller.ts';
import { LoginPromptContext } from './session.ts';

export interface Query<T> {
  /** The last result. It outlasts a failure, unless the token may no longer read it. Undefined if there is none. */
  readonly data?: T;
  /** Set if the last request failed. */
  readonly error?: Error;
  refresh(): void;
}

interface QueryOptions {
  /** The pause between requests, or null to load once. Default 2 s. */
  readonly everyMs?: number | null;
  /** A change reloads at once. The old result stays meanwhile; to discard it, give the component a `key`. */
  readonly input?: unknown;
}

export function useQuery<T>(
  load: (options: { signal: AbortSignal }) => Promise<T>,
  { everyMs = 2_000, input }: QueryOptions = {},
): Query<T> {
  const [result, setResult] = useState<Omit<Query<T>, 'refresh'>>({});
  const poller = useRef<Poller>(null);
  const visible = useVisible();
  const loggedIn = useContext(LoginPromptContext) === null;
  useEffect(() => {
    if (!visible || !loggedIn) return;
    const started = new Poller(async (signal) => {
      try {
        const data = await load({ signal });
        if (!signal.aborted) setResult({ data });
      } catch (error) {
        const isDenied = hasCode(error, 'permission_denied');
        if (!signal.aborted) setResult((last) => ({ ...(!isDenied && last), error: error as Error }));
      }
    }, everyMs);
    poller.current = started;
    return () => started.stop();
  }, [visible, loggedIn, everyMs, input]);
  return { ...result, refresh: useCallback(() => poller.current?.refresh(), []) };
}
