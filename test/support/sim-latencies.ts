/** Measures what clients that never retry see of a fault or a change in a simulated cluster. */
import { expect } from 'vitest';
import { type PlainConnection, plainRequests } from '../workloads/plain-requests.ts';
import { serveRequest } from './sim-api.ts';
import type { SimCluster } from './sim-cluster.ts';
import { SimRedis } from './sim-redis.ts';

interface Clients {
  /** The node of each client. */
  readonly nodes: readonly string[];
  /** The time between two requests of the same kind. */
  readonly pauseMs: number;
  /** Returns a client's further kinds of requests. Their keys must start with `prefix`. */
  readonly more?: (node: string, prefix: string) => Promise<Record<string, (n: number) => Promise<unknown>>>;
}

/** Sends requests of every kind during `work`, and expects none to fail. Returns the longest latency of each kind. */
export async function latenciesDuring(
  cluster: SimCluster,
  { nodes, pauseMs, more }: Clients,
  work: () => Promise<unknown>,
): Promise<Record<string, number>> {
  const { scheduler } = cluster;
  const listeners = new SimRedis(cluster);
  const longestMs: Record<string, number> = {};
  const failures: unknown[] = [];
  const loops: Promise<unknown>[] = [];
  let isDone = false;
  await scheduler.runFor(15_000);
  for (const [i, id] of nodes.entries()) {
    const redis = listeners.connect(id);
    const connection: PlainConnection = {
      http: (method, url, body) =>
        serveRequest(cluster.node(id), { method, url, headers: {}, body: Buffer.from(body) }),
      redis: async (...command) => (await redis.send(command.join(' ')))[0],
    };
    const requests = { ...(await cluster.settle(plainRequests(connection, `p${i}`))), ...(await more?.(id, `p${i}`)) };
    for (const [name, send] of Object.entries(requests)) {
      const loop = async () => {
        for (let n = 1; !isDone; n++) {
          const startMs = scheduler.nowMs;
          await send(n);
          longestMs[name] = Math.max(longestMs[name] ?? 0, scheduler.nowMs - startMs);
          await new Promise<void>((resolve) => scheduler.after(pauseMs, resolve));
        }
      };
      loops.push(loop().catch((error) => failures.push(`${name}: ${error}`)));
    }
  }
  await work();
  isDone = true;
  await cluster.settle(Promise.all(loops));
  expect(failures).toEqual([]);
  return longestMs;
}
