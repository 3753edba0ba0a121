/** Keeps the value of one key current. */
import { useContext, useEffect } from 'preact/hooks';
import type { GetResult } from '../../client/index.ts';
import { useVisible } from '../lib/hooks.ts';
import { parseKey } from '../lib/key-text.ts';
import { type Query, useQuery } from '../lib/query.ts';
import { LoginPromptContext, useSession } from '../lib/session.ts';

export interface StoredKey extends GetResult {
  /** By the browser's clock. Null if the key does not expire. */
  readonly expiresAtMs: number | null;
}

/** Reads the key whenever a watch reports a change. The data is null if the key does not exist, and undefined if the token cannot read it. */
export function useLiveKey(name: string): Query<StoredKey | null> {
  const { client, grants } = useSession();
  const loggedOut = useContext(LoginPromptContext) !== null;
  const visible = useVisible();
  const query = useQuery(
    async (options) => {
      const found = await client.get(parseKey(name), options);
      return found && { ...found, expiresAtMs: found.expiresInMs === null ? null : Date.now() + found.expiresInMs };
    },
    { everyMs: 15_000, input: JSON.stringify([name, grants]) },
  );
  const { refresh } = query;
  const readable = query.error === undefined;
  useEffect(() => {
    if (!visible || !readable) return;
    const stop = new AbortController();
    const follow = async () => {
      for await (const _ of client.watch({ key: parseKey(name), progress: false, signal: stop.signal })) refresh();
    };
    // The periodic read reports what is wrong, and takes over from a failed watch.
    follow().catch(() => {});
    return () => stop.abort();
  }, [client, name, visible, readable, refresh]);
  return loggedOut ? { refresh } : query;
}
