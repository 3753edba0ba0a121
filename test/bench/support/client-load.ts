/** Load from concurrent single calls on the built `QuorateClient` with default options. */
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { Latencies, type LoadResult, WARMUP_MS } from './http-load.ts';

export const CALLERS = 256;
export const CHECKOUT = resolve(import.meta.dirname, '../../..');

/** The callers are spread over `clients` instances. Also returns this process's CPU time per call. */
export async function runClientLoad(
  endpoints: readonly string[],
  call: (client: QuorateClient) => Promise<unknown>,
  durationMs: number,
  { checkout = CHECKOUT, callers = CALLERS, clients = 1, warmupMs = WARMUP_MS } = {},
): Promise<LoadResult & { readonly cpuUs: number }> {
  const built = await import(pathToFileURL(resolve(checkout, 'dist/kv/client/index.js')).href);
  const instances = Array.from({ length: clients }, (): QuorateClient => new built.QuorateClient({ endpoints }));
  const [latencies, before, fromMs] = [new Latencies(), process.cpuUsage(), performance.now() + warmupMs];
  let [calls, errors] = [0, 0];
  const caller = async (client: QuorateClient): Promise<void> => {
    for (let sentMs = performance.now(); sentMs < fromMs + durationMs; sentMs = performance.now(), calls++) {
      try {
        if ((await call(client)) === null) throw new Error('key not found');
        if (sentMs >= fromMs) latencies.recordSince(sentMs);
      } catch (error) {
        if (errors++ === 0) console.error(`first error: ${error}`);
      }
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, i) => caller(instances[i % clients]!)));
  const { user, system } = process.cpuUsage(before);
  for (const client of instances) client.close();
  return { ...latencies.summary(durationMs, errors), cpuUs: (user + system) / calls };
}
