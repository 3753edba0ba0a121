import { it } from 'vitest';
import { busyKey, busyKeyChecker } from '../../../src/kv/chaos/workloads/busy-key/workload.ts';
import { runContinuously } from '../continuously.ts';

it.each([1, 2, 3])('keeps a busy key exact through a split, a power cut and a merge, seed %i', async (seed) => {
  await runContinuously({
    seed,
    name: 'busy key',
    prefix: `busy${seed}/`,
    create: busyKey,
    createChecker: busyKeyChecker,
  });
});
