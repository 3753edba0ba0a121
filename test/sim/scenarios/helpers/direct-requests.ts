/** What scenes about disks begin with: shards whose members are all well, keys of each, and requests that are waited for. */
import type { KvOutcome, KvRequest } from '../../../../src/kv/api/index.js';
import { containsSlot, slotOfKey } from '../../../../src/shardctrl/index.js';
import type { Run } from '../../cluster/run-context.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { done } from './client-requests.js';
import { unharmedMap } from './healthy-map.js';

export interface ShardAtHand {
  readonly id: number;
  readonly members: readonly SimNode[];
  /** Nobody else uses these. */
  readonly key: Buffer;
  readonly otherKey: Buffer;
}

/** Many times what an election takes, on disks that need 150 ms for each sync. */
export const PATIENCE_MS = 10_000;
const KEYS = Array.from({ length: 100 }, (_, i) => Buffer.from(`at-hand/${i}`));

/** None where any disk of the cluster has come to harm. */
export function shardsAtHand(run: Run): readonly ShardAtHand[] {
  const { cluster } = run;
  const shards = unharmedMap(run)?.shards ?? [];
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

export const contextOf = (timeoutMs: number) => ({ timeoutMs, noForward: false, requestId: 'epilogue' });

/** Nothing comes of it where the node dies meanwhile. */
export function send(node: SimNode, request: KvRequest, timeoutMs = PATIENCE_MS): Promise<KvOutcome> {
  return new Promise((resolve) => node.clock!.run(() => node.node!.kv.execute(request, contextOf(timeoutMs), resolve)));
}

/** Lets time go by until it is there. null: something is violated. */
export const awaited = async <T>(run: Run, answer: Promise<T>): Promise<T | null> =>
  (await done(run, 'a request of an epilogue', answer)) ?? null;

/** One after the other. An office may change hands also in calm: what is then left in doubt is sent again. False: the run has failed. */
export async function carryOut(
  run: Run,
  node: SimNode,
  requests: readonly KvRequest[],
  when: string,
): Promise<boolean> {
  const inTurn = async (): Promise<boolean> => {
    for (const request of requests) {
      let outcome = await send(node, request);
      if (outcome.kind === 'failed' && outcome.error.code === 'outcome_unknown') outcome = await send(node, request);
      if (outcome.kind !== 'failed') continue;
      run.fail(`${when} ${node.id} refuses a ${request.kind}: ${outcome.error.detail}`);
      return false;
    }
    return true;
  };
  return (await awaited(run, inTurn())) === true;
}
