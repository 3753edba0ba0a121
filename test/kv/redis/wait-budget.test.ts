/** A pipeline must not write a key while its earlier write with an unknown outcome may still be applied. */
import { expect, it } from 'vitest';
import type { KvRequest, KvService, RequestContext } from '../../../src/kv/api/index.ts';
import { UNLIMITED } from '../../../src/kv/api/limits/allowance.ts';
import { WaitBudget } from '../../../src/kv/redis/connections/wait-budget.ts';
import { errorReply } from '../../../src/kv/redis/protocol/reply.ts';
import { plainResult, type Step } from '../../../src/kv/redis/steps/step.ts';
import { Store } from '../../../src/kv/redis/steps/store.ts';

const UNKNOWN = { code: 'outcome_unknown', detail: '' } as const;
const writeOf = (keys: number) =>
  ({
    names: Array.from({ length: keys }, (_, i) => `k${i}`),
    bytes: 0,
    failure: null,
    watched: null,
  }) as unknown as Step;

it.each([
  { cause: 'its extra timeout', queuedMs: 0, lateMs: 1_500 },
  { cause: 'its wait behind another wide write', queuedMs: 5_000, lateMs: 4_500 },
])('holds back writes after a wide one for $cause', async ({ queuedMs, lateMs }) => {
  let nowMs = 0;
  const transact = async () => ({ kind: 'failed', error: UNKNOWN });
  const kv = { transact, shardOf: () => 1, unreachableShards: () => [] };
  const store = new Store(kv as unknown as KvService, 'id', () => nowMs, 1_024);
  const budget = new WaitBudget(store, () => nowMs);
  const wide = writeOf(10_000);
  await budget.runSteps([wide], async (timeoutMs) => {
    const written = store.run(() => ({}) as KvRequest, wide, { timeoutMs, allowance: UNLIMITED } as RequestContext);
    nowMs += queuedMs;
    await written;
    return [plainResult(wide, errorReply(UNKNOWN))];
  });
  const failureAt = async (atMs: number) => {
    const next = writeOf(1);
    nowMs = atMs;
    await budget.runSteps([next], async () => []);
    return next.failure;
  };
  // An ordinary write can be applied for 10 s.
  expect(await failureAt(10_000 + lateMs)).toMatchObject({ error: expect.stringContaining('an earlier write') });
  expect(await failureAt(11_000 + lateMs)).toBeNull();
});
