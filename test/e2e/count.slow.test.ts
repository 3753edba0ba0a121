/** Counts on real processes, where LevelDB reads the keys. */
import { expect, test } from 'vitest';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

test('counts more keys per request than a list could merge, whatever their bytes', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 3 });
  const client = cluster.connect({ timeoutMs: 120_000 });
  const keyOf = (i: number) => Buffer.from(i < 12_000 ? `text/${i}` : `u/\xfe${i}`, 'latin1');
  for (let first = 0; first < 24_000; first += 1_000) {
    const results = await client.batch(
      Array.from({ length: 1_000 }, (_, i) => ({ op: 'put', key: keyOf(first + i), value: 'v' })),
    );
    expect(results.filter(({ status }) => status === 'rejected')).toEqual([]);
  }
  for (const [prefix, count] of [
    ['', 24_000],
    ['text/', 12_000],
    ['u/', 12_000],
  ] as const) {
    const response = await fetch(`${cluster.endpoints[1]}/v1/kv?count_only=true&prefix=${prefix}&timeout=30s`);
    expect(await response.json()).toEqual({ count });
  }
  expect(await outputOf(cluster, ['list', '--count', '--start', 't'])).toBe('24000\n');
}, 300_000);
