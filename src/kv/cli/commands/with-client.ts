/** Provides a client for the duration of a command. Imports it lazily, to keep `--help` and usage errors fast. */
import { readFileSync, writeFileSync } from 'node:fs';
import { decodeUtf8 } from '../../api/text/utf8.ts';
import type { QuorateClient } from '../../client/index.ts';
import { connectionOptions } from '../args/connection.ts';
import { type GlobalOptions, timeoutMsOf } from '../args/options.ts';

/** Creates the file if necessary. Saves the token after a failure too, since a failed condition also reveals state. */
async function inSession<T>(
  client: QuorateClient,
  file: string,
  use: (client: QuorateClient) => Promise<T>,
): Promise<T> {
  const load = () => client.joinSession(decodeUtf8(readFileSync(file, { flag: 'a+' }), file).trim() || null);
  load();
  try {
    return await use(client);
  } finally {
    // The command that `lock` runs may have advanced the file.
    load();
    writeFileSync(file, client.sessionToken ?? '');
  }
}

/** @param followRestore whether the command continues in a cluster that replaces the one in which it began */
export async function withClient<T>(
  globals: GlobalOptions,
  use: (client: QuorateClient) => Promise<T>,
  { env = process.env, followRestore = false } = {},
): Promise<T> {
  const connection = connectionOptions(globals, env);
  const timeoutMs = timeoutMsOf(globals);
  const { QuorateClient } = await import('../../client/index.ts');
  const clusterId = globals['cluster-id'] ?? (env['QUORATE_CLUSTER_ID'] || undefined);
  const identity = { clusterId, followRestore: followRestore && clusterId === undefined };
  // Fetching the shard map does not pay off for a few requests: any node forwards them. A command that runs for
  // long must still outlive the nodes at its endpoints.
  const client = new QuorateClient({ ...connection, ...identity, timeoutMs, failFast: true, direct: 'fallback' });
  try {
    return await (globals.session === undefined ? use(client) : inSession(client, globals.session, use));
  } finally {
    client.close();
  }
}
