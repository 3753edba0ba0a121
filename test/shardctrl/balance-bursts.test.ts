/** A short burst is not an overload that lasts; a wall clock that is hours off does not stop the watch. */
import { afterEach, expect, it } from 'vitest';
import { LoadMeter } from '../../src/kv/load/load-meter.js';
import { BalanceDriver, type ControllerProposalOutcome, SLOT_COUNT } from '../../src/shardctrl/index.js';
import { SimClock, SimScheduler } from '../support/clock.js';
import { SimRandom } from '../support/random.js';
import { carryOut, MemoryController } from './memory-controller.js';

const SLOTS = [0, 6_000, 12_000].flatMap((first) => Array.from({ length: 30 }, (_, i) => first + i));

async function world() {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const controller = await MemoryController.cluster(3, 3);
  const meter = new LoadMeter(clock, new SimRandom(3));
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
    confirm: async () => true,
    explain: () => '',
    nowMs: () => scheduler.nowMs + 1e12,
  });
  driver.start();
  controller.apply({ kind: 'balance_settings', auto: true });
  /** 4 requests a second on each of 90 slots, 30 a shard, and `burst` more on those of s1; `huge` on another one of s3. */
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
  return { scheduler, clock, controller, meter, driver, run };
}

let end: () => void = () => {};
afterEach(() => end());

it('a burst of half a minute moves nothing two minutes later', async () => {
  const { controller, driver, meter, run } = await world();
  end = () => {
    driver.stop();
    meter.close();
  };
  await run(300);
  await run(30, 36);
  await run(300);
  expect(controller.machine.history().map(({ id }) => controller.machine.plan(id)!.moves)).toEqual([]);
});

it('nor does it where another shard is overloaded for good', async () => {
  const { controller, driver, meter, run } = await world();
  end = () => {
    driver.stop();
    meter.close();
  };
  // One slot of s3 is more than any shard should carry; what lies beside it goes.
  await run(150, 0, 600);
  carryOut(controller);
  await run(600, 0, 600);
  expect(driver.lastStatus).toMatchObject({ assessment: { worst: { shard: 3 }, moves: [] } });
  await run(30, 200, 600);
  await run(300, 0, 600);
  expect(controller.machine.history()).toHaveLength(1);
});

it.each([0, 3])('acts although the wall clock of its node is %i hours behind', async (hours) => {
  const { scheduler, clock, controller, driver, meter, run } = await world();
  end = () => {
    driver.stop();
    meter.close();
  };
  clock.jumpWall(1e12 + scheduler.nowMs - clock.wallMs() - hours * 3_600_000);
  const moves = [{ from: 1, to: 2, slots: [[3, 3]] as const }];
  controller.apply({ kind: 'balance', moves, auto: false, cause: 'asked for' }, scheduler.nowMs + 1e12);
  carryOut(controller);
  await run(1_800, 10);
  expect(controller.machine.history()).toHaveLength(2);
});
