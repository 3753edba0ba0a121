/** Tests the `memory` setting and the sizes derived from it. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { loadNodeConfig } from '../../../../src/kv/config/config.ts';
import { MemoryPlan } from '../../../../src/kv/config/resources/memory-plan.ts';
import { readResources } from '../../../../src/kv/config/resources/process-limits.ts';

const MIB = 1024 * 1024;
const load = (memory: string, flags: Record<string, string> = {}) =>
  loadNodeConfig({
    file: undefined,
    env: { QUORATE_MEMORY: memory },
    flags: { id: 'n1', data_dir: 'data', join: 'h:1', ...flags },
  });

it.each(['512MiB', '512Mi', '0.5GiB', '536870912'])('accepts %s', (memory) => {
  expect(load(memory)).toMatchObject({ config: { memoryBytes: 512 * MIB } });
});

it.each(['512', '255MiB'])('rejects %s as too small', (memory) => {
  expect(load(memory)).toMatchObject({ error: expect.stringContaining('memory: must be at least 256MiB') });
});

it.each(['1GB', '2G', '-1GiB', '0', '', '99999999TiB'])('rejects "%s" and names the units', (memory) => {
  expect(load(memory)).toMatchObject({ error: expect.stringContaining('memory: must be a positive size in B, KiB') });
});

it('accepts the same units for the other sizes, within their ranges', () => {
  const flag = 'limits.inflight_bytes';
  expect(load('1TiB', { [flag]: '16MiB' })).toMatchObject({ config: { limits: { inflightBytes: 16 * MIB } } });
  expect(load('1TiB', { [flag]: '1TiB' })).toMatchObject({ error: `${flag}: must be at most 64GiB, not "1TiB"` });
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
