import { expect, it } from 'vitest';
import { LogMemory } from '../../../src/kv/replica/log-memory.js';
import { World } from '../../raft/runtime/world.js';

const MIB = 1024 * 1024;
const GROUPS = Array.from({ length: 12 }, (_, i) => i + 1);

it('keeps the logs of many groups within half of the heap', async () => {
  const heapBytes = 4 * MIB;
  const memory = new LogMemory(64 * MIB, { heapBytes, memoryBytes: 1024 * MIB });
  const world = new World('log memory', {}, 1);
  Object.defineProperty(world.settings, 'snapshotLogBytes', { get: () => memory.groupBytes });
  const node = world.nodes[0]!;
  await world.run(node.start());
  for (const group of GROUPS) await world.run(node.host.create(group, 1, [{ id: 1, node: node.id }], true));
  const replicas = GROUPS.map((group) => node.host.get(group)!);
  await world.until(() => replicas.every((replica) => replica.isReadyLeader));
  const entries = (): number =>
    replicas
      .map((replica) => replica.status())
      .reduce((sum, { firstIndex, lastIndex }) => sum + lastIndex - firstIndex + 1, 0);

  let peakEntries = 0;
  for (let second = 0; second < 40; second++) {
    for (const replica of replicas) {
      const ignore = (): void => undefined;
      for (let i = 0; i < 100; i++)
        replica.propose(Buffer.from(`${i}`), { applied: ignore, rejected: ignore, unknown: ignore });
    }
    const nowMs = world.scheduler.nowMs;
    await world.until(() => world.scheduler.nowMs >= nowMs + 1_000);
    memory.update(node.host, 0);
    peakEntries = Math.max(peakEntries, entries());
  }

  expect(replicas.every((replica) => replica.applied > 4_000)).toBe(true);
  // An entry has about 160 bytes of heap overhead.
  expect(peakEntries * 160).toBeLessThan(heapBytes / 2);
  await world.end();
});

it('shrinks the logs while large entries use too much memory', () => {
  const memory = new LogMemory(64 * MIB, { heapBytes: 4_144 * MIB, memoryBytes: 2_048 * MIB });
  const host = { groups: () => GROUPS, get: () => undefined };
  expect(memory).toMatchObject({ groupBytes: 64 * MIB, catchUpBytes: 512 * MIB });
  memory.update(host, 600 * MIB);
  expect(memory.groupBytes).toBe(8 * MIB);
  memory.update(host, 100 * MIB);
  expect(memory.groupBytes).toBe(64 * MIB);
});
