import { expect, it } from 'vitest';
import { LogMemory } from '../../../src/kv/replica/log-memory.js';
import { World } from '../../raft/runtime/world.js';

const MIB = 1024 * 1024;
const GROUPS = Array.from({ length: 12 }, (_, i) => i + 1);

it('the logs of many groups together leave most of the heap to others, however small their entries', async () => {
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

  let most = 0;
  for (let second = 0; second < 40; second++) {
    for (const replica of replicas) {
      const answered = (): void => undefined;
      for (let i = 0; i < 100; i++)
        replica.propose(Buffer.from(`${i}`), { applied: answered, rejected: answered, unknown: answered });
    }
    const nowMs = world.scheduler.nowMs;
    await world.until(() => world.scheduler.nowMs >= nowMs + 1_000);
    memory.update(node.host, 0);
    most = Math.max(most, entries());
  }

  expect(replicas.every((replica) => replica.applied > 4_000)).toBe(true);
  // An entry takes 160 bytes of the heap, or a little less, beside its data.
  expect(most * 160).toBeLessThan(heapBytes / 2);
  await world.end();
});

it('nor do they take all memory of the container where entries are large', () => {
  const memory = new LogMemory(64 * MIB, { heapBytes: 4_144 * MIB, memoryBytes: 2_048 * MIB });
  const host = { groups: () => GROUPS, get: () => undefined };
  expect(memory).toMatchObject({ groupBytes: 64 * MIB, catchUpBytes: 512 * MIB });
  memory.update(host, 600 * MIB);
  expect(memory.groupBytes).toBe(8 * MIB);
  memory.update(host, 100 * MIB);
  expect(memory.groupBytes).toBe(64 * MIB);
});
