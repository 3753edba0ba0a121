import { expect, it } from 'vitest';
import { DISK_FULL } from '../../../src/kv/chaos/nemeses/disk-full.ts';
import type { FaultContext } from '../../../src/kv/chaos/nemeses/nemesis.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';

it('spares the disk of a node that has not joined yet', async () => {
  const filled = new Set<string>();
  const context = {
    testbed: { ids: ['n1', 'n2', 'n3'], dataDir: (id: string) => id, disks: { fill: (id: string) => filled.add(id) } },
    monitor: { view: { nodes: [{ id: 'n1' }, { id: 'n2' }] }, noteShortOfSpace: () => undefined },
    random: new SeededRandom('1'),
  } as unknown as FaultContext;
  for (let i = 0; i < 30; i++) await DISK_FULL.inject(context);
  expect([...filled].sort()).toEqual(['n1', 'n2']);
});
