/** Sends requests through a node that has no replica of the shard and so depends on leader hints. */
import type { HttpRequest } from '../../../../src/kv/client/index.js';
import type { ShardEntry } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import type { Stage } from '../scenario.js';
import { done, PATIENCE_MS } from './client-requests.js';
import { unharmedMap } from './healthy-map.js';

export interface Outsider {
  readonly node: string;
  /** A shard that tolerates a failure. */
  readonly shard: ShardEntry;
}

/** Picks a shard and a node outside it, or returns null. */
export function drawOutsider(stage: Stage, random: SimRandom): Outsider | null {
  const map = unharmedMap(stage);
  if (map === null) return null;
  const outsiders = map.shards
    .filter(({ members }) => members.length >= 3)
    .flatMap((shard) =>
      map.nodes.flatMap(({ id }) => (shard.members.some(({ node }) => node === id) ? [] : [{ node: id, shard }])),
    );
  return outsiders.length === 0 ? null : random.pick(outsiders);
}

/**
 * Sends one request per key concurrently, without client retries, so the node must find the leader itself. Fails the
 * run and returns false on any error.
 */
export async function askOnce(
  stage: Stage,
  node: string,
  method: 'GET' | 'PUT',
  keys: readonly string[],
  when: string,
): Promise<boolean> {
  const ask = async (key: string): Promise<void> => {
    const url = `http://${node}:80/v1/kv/${key}?timeout=${PATIENCE_MS}ms`;
    const request: HttpRequest = { method, url, headers: {}, timeoutMs: 2 * PATIENCE_MS };
    const write = {
      headers: { 'Idempotency-Key': `at-${Math.round(stage.scheduler.nowMs)}` },
      body: Buffer.from(when),
    };
    const { status, body } = await stage.http.send(method === 'PUT' ? { ...request, ...write } : request);
    if (status >= 300 && status !== 404) throw new Error(`${key}: ${status} ${body}`);
  };
  const what = `a ${method} through ${node}, which has no replica of the shard, ${when}`;
  return (await done(stage, what, Promise.all(keys.map(ask)))) !== undefined;
}
