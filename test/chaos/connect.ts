/** Creates clients, with the credentials of an external cluster if it needs them. */

import { accessOf, setAccess } from '../../src/kv/chaos/support/raw-http.js';
import { connectionOptions } from '../../src/kv/cli/args/connection.js';
import { QuorateClient, type QuorateClientOptions } from '../../src/kv/client/index.js';

export const connect = (options: QuorateClientOptions): QuorateClient =>
  new QuorateClient({ ...accessOf(options.endpoints[0]!), ...options });

/** Reads the credentials for all later requests. Throws if the cluster is unreachable or rejects them. */
export async function useExternalCluster(
  endpoints: readonly string[],
  caFile?: string,
  tokenFile?: string,
): Promise<void> {
  const flags = { endpoints: endpoints.join(), ca: caFile, 'token-file': tokenFile };
  const { ca, token } = connectionOptions(flags, process.env);
  for (const endpoint of endpoints) setAccess(endpoint, { ca: ca?.toString(), token: token?.trim() });
  const client = connect({ endpoints, failFast: true });
  await client.admin.cluster().finally(() => client.close());
}
