/** What shards carry can be asked for while slots are on the move, too: then most of all somebody looks. */

import { expect, it } from 'vitest';
import type { AdminContext } from '../../../src/kv/admin/admin-context.js';
import { dryRunBalance } from '../../../src/kv/admin/dry-run.js';
import { mapOf } from '../../shardctrl/map-of.js';
import { SimClock, SimScheduler } from '../../support/clock.js';
import { unwrap } from '../../support/sim-cluster.js';

it('the balance is shown without slots that a plan has moved since it was found', async () => {
  const members = ['n1', 'n2', 'n3'];
  const map = mapOf(members, [members, members]);
  const [s1, s2] = map.shards;
  const moved = {
    ...map,
    shards: [
      { ...s1!, slots: [[20, 8_191]] as const },
      { ...s2!, slots: [[0, 19]] as const },
    ],
  };
  const context = {
    clock: new SimClock(new SimScheduler()),
    shards: { slotStats: async () => [] },
    controller: { pace: async () => null, map: async () => ({ map: moved, retired: [] }) },
    maps: { map: null },
  } as unknown as AdminContext;
  const limits = { max_pause_ms: null, maxRate: null };
  const shown = async (slots: readonly [number, number]) =>
    unwrap(await dryRunBalance(context, [{ from: 1, to: 2, slots: [slots] }], limits, 1_000)).moves;
  expect(await shown([10, 29])).toMatchObject([{ from: 's1', to: 's2', slots: '20-29' }]);
  expect(await shown([10, 19])).toEqual([]);
});
