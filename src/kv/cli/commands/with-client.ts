/** A client for the time of one command. Loaded only where a command really talks to nodes: start-up time is felt. */
import type { QuorateClient } from '../../client/index.js';
import type { GlobalOptions } from '../args/options.js';
import { parseDuration, parseEndpoints } from '../args/values.js';

const TIMEOUT_MS_MAX = 300_000;

export async function withClient<T>(globals: GlobalOptions, use: (client: QuorateClient) => Promise<T>): Promise<T> {
  const endpoints = parseEndpoints(globals.endpoints);
  const timeoutMs = Math.min(TIMEOUT_MS_MAX, parseDuration('--timeout', globals.timeout));
  const { QuorateClient } = await import('../../client/index.js');
  // One request at a time gains nothing from the map: any node passes it on.
  const client = new QuorateClient({ endpoints, timeoutMs, failFast: true, direct: false });
  try {
    return await use(client);
  } finally {
    client.close();
  }
}
