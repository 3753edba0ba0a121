/** The balance driver fed by a real load meter, whose rates decay slowly after a burst. */

import { expect, it } from 'vitest';
import { LoadMeter } from '../../../src/kv/reshard/load/load-meter.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { BalanceDriver, type ControllerProposalOutcome, SLOT_COUNT } from '../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { executePlan, MemoryController } from '../support/memory-controller.ts';

const SLOTS = [0, 6_000, 12_000].flatMap((first) => Array.from({ length: 30 }, (_, i) => first + i));

async function world() {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const controller = await MemoryController.cluster(3, 3);
  const meter = new LoadMeter(clock, new SeededRandom(3));
  meter.start();
  const driver = new BalanceDriver({
    clock,
    loads: {
      measure: async () => {
        const load = new Float64Array(SLOT_COUNT);
        for (const { slot, reads, writes } of meter.slots()) load[slot] = reads + writes;
        return { load, bytes: new Float64Array(SLOT_COUNT), silent: [] };
      },
    },
    shards: { probeCommit: async () => {}, probeWritable: async () => {} },
    state: () => controller.machine,
    propose: async (command): Promise<ControllerProposalOutcome> => {
      const result = controller.apply(command, scheduler.nowMs + 1e12);
      return { kind: 'applied', result, index: controller.index };
    },
    event: () => {},
    healthy: () => true,
    downForMs: () => null,
    shortageOf: async () => null,
    confirm: async () => true,
    prepareSplit: async (spec) => spec,
    explain: () => '',
    nowMs: () => scheduler.nowMs + 1e12,
  });
  driver.start();
  controller.apply({ kind: 'balance_settings', auto: true });
  /** 4 requests/s on 30 slots per shard, plus `burst` on each of s1's and `huge` on one more slot of s3. */
  const run = async (seconds: number, burst = 0, huge = 0): Promise<void> => {
    for (let s = 0; s < seconds; s++) {
      for (let i = 0; i < huge; i++) meter.countRead(13_000);
      for (const slot of SLOTS) {
        const n = 4 + (slot < 5000 ? burst : 0);
        for (let i = 0; i < n; i++) meter.countRead(slot);
      }
      await scheduler.runFor(1_000);
    }
  };
  return { scheduler, clock, controller, driver, run };
}

it('ignores a 30 s burst', async () => {
  const { controller, run } = await world();
  await run(300);
  await run(30, 36);
  await run(300);
  expect(controller.machine.history().map(({ id }) => controller.machine.plan(id)!.moves)).toEqual([]);
});

it('ignores a burst while another shard has a permanent hot slot', async () => {
  const { controller, driver, run } = await world();
  // One slot of s3 is hot; its other slots are moved away.
  await run(150, 0, 600);
  executePlan(controller);
  await run(600, 0, 600);
  expect(driver.lastStatus).toMatchObject({ assessment: { worst: { shard: 3 }, moves: [] } });
  await run(30, 200, 600);
  await run(300, 0, 600);
  expect(controller.machine.history()).toHaveLength(1);
});

it.each([0, 3])('balances when the local wall clock is %i hours behind', async (hours) => {
  const { scheduler, clock, controller, run } = await world();
  clock.jumpWall(1e12 + scheduler.nowMs - clock.wallMs() - hours * 3_600_000);
  const moves = [{ from: 1, to: 2, slots: [[3, 3]] as const }];
  controller.apply({ kind: 'balance', moves, auto: false, cause: 'manual' }, scheduler.nowMs + 1e12);
  executePlan(controller);
  await run(1_800, 10);
  expect(controller.machine.history()).toHaveLength(2);
});
