/** Provides a client for the duration of a command. Imports it lazily, to keep `--help` and usage errors fast. */
import type { QuorateClient } from '../../client/index.js';
import type { GlobalOptions } from '../args/options.js';
import { parseDuration, parseEndpoints } from '../args/values.js';

const TIMEOUT_MS_MAX = 300_000;

export async function withClient<T>(globals: GlobalOptions, use: (client: QuorateClient) => Promise<T>): Promise<T> {
  const endpoints = parseEndpoints(globals.endpoints);
  const timeoutMs = Math.min(TIMEOUT_MS_MAX, parseDuration('--timeout', globals.timeout));
  const { QuorateClient } = await import('../../client/index.js');
  // Fetching the shard map does not pay off for a few requests: any node forwards them.
  const client = new QuorateClient({ endpoints, timeoutMs, failFast: true, direct: false });
  try {
    return await use(client);
  } finally {
    client.close();
  }
}
