/** What `balance --dry-run` foretells goes by the limits that were named, as with `reshard` and `move`. */
import { expect, test } from 'vitest';
import { against, json } from './run-cli.js';

const move = {
  id: 'm1',
  slots: '5',
  slot_count: 1,
  from: 's1',
  to: 's2',
  phase: 'planned',
  keys: 9,
  bytes: 9_000_000,
  rate: null,
  eta_ms: null,
  pause_ms: null,
  checksum: null,
};
const predicted = (timeMs: number, from: string) => ({
  time_ms: timeMs,
  pause_ms: 20,
  pause_ms_max: 40,
  batches: 1,
  basis: 'defaults',
  from,
});
const plan = (timeMs: number, from: string) => ({
  id: 'dry-run',
  state: 'planned',
  created: '2026-11-20T10:00:00Z',
  moves: [move],
  predicted: predicted(timeMs, from),
});
const VIEW = {
  auto: false,
  state: 'unbalanced',
  detail: 's1 carries 71 %',
  limit_percent: 30,
  hold_s: 120,
  overloaded_s: 300,
  shards: [],
  silent_shards: [],
  plan: plan(2_000, 'defaults'),
};

test('a rate that makes it take hours is seen in the dry run', async () => {
  const { out } = await against(
    ({ method }) => json(200, method === 'GET' ? VIEW : plan(8_789_000, 'defaults; copies are held to 0.0 MiB/s')),
    ['balance', '--dry-run', '--max-rate', '1KiB'],
  );
  expect(out).toContain('copies are held to');
});
