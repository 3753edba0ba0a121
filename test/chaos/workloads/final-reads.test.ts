import { expect, it } from 'vitest';
import { WORKLOADS } from '../../../src/kv/chaos/workloads/registry.ts';

it.each(['txn', 'busy-key', 'logs', 'watch', 'redis'])('the check of %s needs the final reads', (name) => {
  expect(WORKLOADS.find((workload) => workload.name === name)?.needsFinish).toBe(true);
});
