import { expect, it } from 'vitest';
import { ReadinessLogger } from '../../../src/kv/telemetry/readiness-logger.js';

it('logs each lasting change once and ignores elections', () => {
  const logs: string[] = [];
  const logger = new ReadinessLogger((level, text) => logs.push(`${level} ${text}`));
  const after = (seconds: number, map: string | null, leader: string | null): string[] => {
    const checks = [
      { name: 'map', ok: map !== null, detail: map ?? 'no shard map yet' },
      { name: 's1', ok: leader !== null, detail: leader === null ? 'no leader known' : `led by ${leader}` },
    ];
    for (let i = 0; i < seconds; i++) logger.observe({ ready: false, checks });
    return logs.splice(0);
  };
  expect(after(2, null, null)).toEqual([]);
  expect(after(9, null, null)).toEqual(['warn map: no shard map yet', 'warn s1: no leader known']);
  expect(after(3, 'epoch 1', 'n2')).toEqual(['info map: known', 'info s1: led by n2']);
  expect(after(2, 'epoch 2', null)).toEqual([]);
  expect(after(5, 'epoch 3', 'n2')).toEqual([]);
  expect(after(5, 'epoch 4', 'n3')).toEqual(['info s1: led by n3']);
});
