/** Tests the `memory` setting and the sizes derived from it. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { loadNodeConfig } from '../../../src/kv/config/config.js';
import { MemoryPlan } from '../../../src/kv/resources/memory-plan.js';
import { readResources } from '../../../src/kv/resources/process-limits.js';

const MIB = 1024 * 1024;
const load = (memory: string) =>
  loadNodeConfig({
    file: undefined,
    env: { QUORATE_MEMORY: memory },
    flags: { id: 'n1', data_dir: 'data', join: 'h:1' },
  });

it.each(['512MiB', '536870912'])('accepts %s', (memory) => {
  expect(load(memory)).toMatchObject({ config: { memoryBytes: 512 * MIB } });
});

it.each(['512', '255MiB', '1GB', '-1GiB'])('rejects %s', (memory) => {
  expect(load(memory)).toMatchObject({ error: expect.stringContaining('memory: must be a size of at least 256MiB') });
});

it("defaults to the container's limit and never exceeds it", () => {
  const limit = vi.spyOn(process, 'constrainedMemory').mockReturnValue(600 * MIB);
  onTestFinished(() => limit.mockRestore());
  const sizes = [undefined, 300 * MIB, 900 * MIB].map((setting) => readResources(1, setting).memoryBytes / MIB);
  expect(sizes).toEqual([600, 300, 600]);
});

it('keeps the same budgets for any number of replicas', () => {
  const plan = new MemoryPlan(512 * MIB, true);
  for (const count of [1, 24])
    expect(plan.rowCacheBytes + plan.memtableBytes(count) + plan.logBytes(count)).toBe(128 * MIB);
});

it("takes only what its replicas need of a host's memory", () => {
  const plan = new MemoryPlan(4_096 * MIB, false);
  expect([3, 16, 100].map((replicas) => plan.totalBytes(replicas) / MIB)).toEqual([512, 1_024, 4_096]);
});
