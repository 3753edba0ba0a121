import { expect, it } from 'vitest';
import { logLimitBytes } from '../../../../src/kv/cluster/capacity/log-memory.ts';
import { World } from '../../../raft/runtime/world.ts';

const MIB = 1024 * 1024;
const GROUPS = Array.from({ length: 12 }, (_, i) => i + 1);

it('keeps the logs of many groups near their budget', { tags: 'slow' }, async () => {
  const budgetBytes = MIB / 4;
  let limitBytes = 64 * MIB;
  const world = new World('log memory', {}, 1);
  Object.defineProperty(world.settings, 'snapshotLogBytes', { get: () => limitBytes });
  const node = world.nodes[0]!;
  await world.run(node.start());
  for (const group of GROUPS) await world.run(node.host.create(group, 1, [{ id: 1, node: node.id }], true));
  const replicas = GROUPS.map((group) => node.host.get(group)!);
  await world.until(() => replicas.every((replica) => replica.isReadyLeader));

  let peakBytes = 0;
  for (let second = 0; second < 40; second++) {
    for (const replica of replicas) {
      const ignore = (): void => undefined;
      for (let i = 0; i < 100; i++)
        replica.propose(Buffer.from(`${i}`), { applied: ignore, rejected: ignore, unknown: ignore });
    }
    const nowMs = world.scheduler.nowMs;
    await world.until(() => world.scheduler.nowMs >= nowMs + 1_000);
    const sizes = replicas.map(({ logBytes }) => logBytes);
    limitBytes = logLimitBytes(sizes, budgetBytes);
    peakBytes = Math.max(
      peakBytes,
      sizes.reduce((sum, size) => sum + size),
    );
  }

  expect(replicas.every((replica) => replica.applied > 4_000)).toBe(true);
  expect(peakBytes).toBeLessThan(1.5 * budgetBytes);
  await world.end();
});

it.each([
  ['lends a busy group what the others leave', [50, 5, 5], 80],
  ['compacts only the largest log when the budget is reached', [50, 40, 5], 45],
  ['grants every group an equal share', [80, 80, 80], 30],
  ['handles a node without groups', [], 90],
])('%s', (_, sizes, limit) => {
  expect(logLimitBytes(sizes, 90)).toBe(limit);
});
