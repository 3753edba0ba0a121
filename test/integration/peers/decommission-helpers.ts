/** Helpers to remove a node and check that it has stopped serving. */
import { expect } from 'vitest';
import type { Result } from '../../../src/kv/node/index.ts';
import { left } from '../../support/membership.ts';
import { errorOf, get, type SimCluster, unwrap } from '../../support/sim-cluster.ts';

export const REMOVED = /was removed from this cluster and no longer serves requests/;

export const drain = async (cluster: SimCluster, by: string, id: string, permanent = false): Promise<void> => {
  unwrap(await cluster.settle(cluster.node(by).admin.removeNode({ id, permanent }, 8_000)));
  await left(cluster, id);
};

export const untilDecommissioned = (cluster: SimCluster, id: string): Promise<number> =>
  cluster.until(
    () =>
      cluster
        .node(id)
        .admin.readiness()
        .checks.some(({ name, ok, detail }) => name === 'cluster' && !ok && REMOVED.test(detail)),
    `${id} to learn of its removal`,
  );

export const removalWarnings = (cluster: SimCluster, id: string): string[] =>
  cluster.warnings.filter((text) => text.startsWith(`${id}: `) && REMOVED.test(text));

export async function expectNothingServed(cluster: SimCluster, id: string): Promise<void> {
  const { admin, kv } = cluster.node(id);
  const rejection = { code: 'unavailable', detail: expect.stringMatching(REMOVED) };
  const stale = { ...get('key-1'), consistency: 'stale' } as const;
  for (const request of [get('key-1'), stale]) expect(errorOf(await cluster.execute(id, request))).toEqual(rejection);
  expect(errorOf(await cluster.put(id, 'key-1', 'v'))).toEqual(rejection);
  const fromMs = cluster.scheduler.nowMs;
  const list = {
    kind: 'list',
    start: Buffer.alloc(0),
    end: null,
    limit: 10,
    keysOnly: true,
    consistency: 'stale',
    maxStalenessMs: null,
  } as const;
  expect(await cluster.settle(kv.list(list, { timeoutMs: 1_000, noForward: false, requestId: 'test' }))).toEqual({
    kind: 'failed',
    error: rejection,
  });
  const answers: Promise<Result<unknown>>[] = [
    admin.cluster({}, 8_000),
    admin.map({ wait_epoch: 99 }, 8_000),
    admin.latestPlan({}, 8_000),
    admin.reshard({ shards: 3, dry_run: false }, 8_000),
    admin.members({ id: 's1' }, 8_000),
    admin.removeNode({ id: 'n1' }, 8_000),
    admin.settings({}, 8_000),
    admin.changeSettings({ rebuild_after: null }, 8_000),
  ];
  for (const response of answers) expect(errorOf(await cluster.settle(response))).toEqual(rejection);
  expect(errorOf(await admin.locate({ key: Buffer.from('key-1') }, 1_000))).toEqual(rejection);
  // Requests are rejected locally, without waiting.
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(100);
}
