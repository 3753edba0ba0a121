/** Keeps sending HTTP and Redis requests of every kind to the given nodes, without retries. */
import { setTimeout as sleep } from 'node:timers/promises';
import { onTestFinished } from 'vitest';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { type PlainConnection, plainRequests } from '../../workloads/plain-requests.ts';
import type { LocalNode } from './local-cluster.ts';

const PAUSE_MS = 250;

export async function startPlainLoad(nodes: readonly LocalNode[]) {
  const result = { failures: [] as string[] };
  const loops: Promise<unknown>[] = [];
  let isStopped = false;
  const loop = async (send: (n: number) => Promise<unknown>) => {
    for (let n = 1; !isStopped; n++) {
      await send(n);
      await sleep(PAUSE_MS);
    }
  };
  for (const [i, node] of nodes.entries()) {
    const redis = await RespClient.connect(node.redis!);
    onTestFinished(() => redis.close());
    const connection: PlainConnection = {
      http: (method, path, body) => rawRequest(node.http, path, { method, body }),
      redis: (...command) => redis.call(...command),
    };
    for (const [name, send] of Object.entries(await plainRequests(connection, `p${i}`)))
      loops.push(loop(send).catch((error) => result.failures.push(`${name} on ${node.id}: ${error}`)));
  }
  return {
    async stop() {
      isStopped = true;
      await Promise.all(loops);
      return result;
    },
  };
}
