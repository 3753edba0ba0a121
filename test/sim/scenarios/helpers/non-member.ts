/** Sends requests through a node that has no replica of the shard and so depends on leader hints. */

import type { HttpRequest } from '../../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { ShardEntry } from '../../../../src/shardctrl/index.ts';
import type { ScenarioContext } from '../scenario.ts';
import { complete, REQUEST_TIMEOUT_MS } from './client-requests.ts';
import { healthyMap } from './healthy-map.ts';

export interface NonMember {
  readonly node: string;
  /** A shard that tolerates a failure. */
  readonly shard: ShardEntry;
}

/** Picks a shard and a node outside it, or returns null. */
export function pickNonMember(context: ScenarioContext, random: SeededRandom): NonMember | null {
  const map = healthyMap(context);
  if (map === null) return null;
  const nonMembers = map.shards
    .filter(({ members }) => members.length >= 3)
    .flatMap((shard) =>
      map.nodes.flatMap(({ id }) => (shard.members.some(({ node }) => node === id) ? [] : [{ node: id, shard }])),
    );
  return nonMembers.length === 0 ? null : random.pick(nonMembers);
}

/**
 * Sends one request per key concurrently, without client retries, so the node must find the leader itself. Fails the
 * run and returns false on any error.
 */
export async function requestOnce(
  context: ScenarioContext,
  node: string,
  method: 'GET' | 'PUT',
  keys: readonly string[],
  when: string,
): Promise<boolean> {
  const sendOne = async (key: string): Promise<void> => {
    const url = `http://${node}:80/v1/kv/${key}?timeout=${REQUEST_TIMEOUT_MS}ms`;
    const request: HttpRequest = { method, url, headers: {}, timeoutMs: 2 * REQUEST_TIMEOUT_MS };
    const write = {
      headers: { 'Idempotency-Key': `at-${Math.round(context.scheduler.nowMs)}` },
      body: Buffer.from(when),
    };
    const { status, body } = await context.http.send(method === 'PUT' ? { ...request, ...write } : request);
    if (status >= 300 && status !== 404) throw new Error(`${key}: ${status} ${body}`);
  };
  const what = `a ${method} through ${node}, which has no replica of the shard, ${when}`;
  return (await complete(context, what, Promise.all(keys.map(sendOne)))) !== undefined;
}
