/** Sends key requests directly to a node's service, bypassing the client and HTTP. */
import type { KvOutcome, KvRequest } from '../../../../src/kv/api/index.ts';
import { containsSlot, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { RunContext } from '../../cluster/run-context.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { complete } from './client-requests.ts';
import { healthyMap } from './healthy-map.ts';

export interface ShardWithKeys {
  readonly id: number;
  readonly members: readonly SimNode[];
  /** Keys that the workload does not use. */
  readonly key: Buffer;
  readonly otherKey: Buffer;
}

/** Several elections on disks with 150 ms syncs. */
const REQUEST_TIMEOUT_MS = 10_000;
const KEYS = Array.from({ length: 100 }, (_, i) => Buffer.from(`at-hand/${i}`));

/** Returns each shard with two of its keys, or nothing if any node is unhealthy. */
export function shardsWithKeys(run: RunContext): readonly ShardWithKeys[] {
  const { cluster } = run;
  const shards = healthyMap(run)?.shards ?? [];
  return shards.flatMap(({ id, members, slots }) => {
    const [key, otherKey] = KEYS.filter((one) => containsSlot(slots, slotOfKey(one)));
    if (key === undefined || otherKey === undefined) return [];
    return [{ id, key, otherKey, members: members.map(({ node }) => cluster.node(node)) }];
  });
}

const ONCE = { condition: { kind: 'none' }, idempotency: null } as const;

export function put(key: Buffer, sizeBytes: number, ttlMs = 0): KvRequest {
  return { kind: 'put', key, value: Buffer.alloc(sizeBytes, 'v'), contentType: 'text/plain', ttlMs, ...ONCE };
}

export const remove = (key: Buffer): KvRequest => ({ kind: 'delete', key, ...ONCE });

export const get = (key: Buffer): KvRequest => ({
  kind: 'get',
  key,
  consistency: 'linearizable',
  maxStalenessMs: null,
});

export const contextOf = (timeoutMs: number) => ({ timeoutMs, noForward: false, requestId: 'scenario' });

/** Never settles if the node dies. */
export function send(node: SimNode, request: KvRequest, timeoutMs = REQUEST_TIMEOUT_MS): Promise<KvOutcome> {
  return new Promise((resolve) => node.clock!.run(() => node.node!.kv.execute(request, contextOf(timeoutMs), resolve)));
}

/** Advances time until the promise resolves. Returns null if the run fails. */
export const awaited = async <T>(run: RunContext, result: Promise<T>): Promise<T | null> =>
  (await complete(run, 'a scenario request', result)) ?? null;

/**
 * Sends the requests in order, retrying an unknown outcome once because leadership can change even without faults.
 * Returns false if the run fails.
 */
export async function sendAll(
  run: RunContext,
  node: SimNode,
  requests: readonly KvRequest[],
  when: string,
): Promise<boolean> {
  const inTurn = async (): Promise<boolean> => {
    for (const request of requests) {
      let outcome = await send(node, request);
      if (outcome.kind === 'failed' && outcome.error.code === 'outcome_unknown') outcome = await send(node, request);
      if (outcome.kind !== 'failed') continue;
      run.fail(`${node.id} rejected a ${request.kind} ${when}: ${outcome.error.detail}`);
      return false;
    }
    return true;
  };
  return (await awaited(run, inTurn())) === true;
}
