import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { FaultDriver } from '../../../src/kv/chaos/drivers/fault-driver.ts';
import { Journal } from '../../../src/kv/chaos/monitor/journal.ts';
import type { ClusterContext } from '../../../src/kv/chaos/nemeses/nemesis.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Runs one cycle of faults that last 10 s each. A name that begins with `aimed` is that of an aimed fault. */
async function runCycle(
  names: readonly string[],
  { aimedMs = Number.POSITIVE_INFINITY, servesDuringFault = true, endsAfterMs = 3_600_000 } = {},
) {
  const journal = new Journal(Date.now, () => undefined);
  const background = { isHeld: false, isIdle: true };
  const held: boolean[] = [];
  let isFaulty = false;
  const nemeses = names.map((name) => ({
    ...{ name, description: '', needs: [], isAimed: name.startsWith('aimed'), isFirst: name === 'first' },
    async inject() {
      held.push(background.isHeld);
      isFaulty = true;
      const heal = async () => {
        isFaulty = false;
      };
      return { what: '', holdMs: 10_000, isTolerated: true, heal };
    },
  }));
  const running = new FaultDriver({
    ...{ nemeses, aimedMs, background: [background], limitMs: 1, repeats: false },
    context: { journal, random: new SeededRandom('1'), signal: journal.ended } as ClusterContext,
    probe: { whenServed: async () => servesDuringFault || !isFaulty, describeOutage: () => 's1 not served' },
    runExclusive: (work) => work(),
  }).run();
  setTimeout(() => journal.endEarly('interrupted'), endsAfterMs);
  await vi.runAllTimersAsync();
  await running;
  return { journal, held, order: journal.faults.map(({ nemesis }) => nemesis) };
}

it('tries one variant of each family before the second of any', async () => {
  const { order } = await runCycle(['a:1', 'a:2', 'a:3', 'a:4', 'b:1', 'b:2', 'c']);
  expect(
    order
      .slice(0, 3)
      .map((name) => name[0])
      .sort(),
  ).toEqual(['a', 'b', 'c']);
  expect(order).toHaveLength(7);
});

it('tries the variants that a guarantee needs before the others of their family', async () => {
  const others = ['corrupt:a', 'corrupt:b', 'corrupt:c', 'corrupt:d', 'corrupt:e', 'corrupt:f'];
  const needed = ['corrupt:log', 'corrupt:running', 'corrupt:state'];
  const { order } = await runCycle([...others, ...needed]);
  expect(order.slice(0, 3).sort()).toEqual(needed);
});

it('puts the opening fault before the aimed ones', async () => {
  expect((await runCycle(['other', 'aimed', 'first'])).order).toEqual(['first', 'aimed', 'other']);
});

it('marks the fault that the end of the run cuts short', async () => {
  const { journal } = await runCycle(['a', 'b', 'c'], { endsAfterMs: 15_000 });
  expect(journal.faults.map(({ ended }) => ended)).toEqual(['', 'cut short']);
});

it('interrupts the aimed faults for the others and the background changes when their time is over', async () => {
  const { order, held } = await runCycle(['other', 'aimed1', 'aimed2', 'aimed3'], { aimedMs: 15_000 });
  expect(order.indexOf('other')).toBe(2);
  expect(held).toEqual([true, true, false, true]);
});

it('reports a shard that serves only after the end of a fault that leaves it a majority', async () => {
  const { journal } = await runCycle(['aimed'], { servesDuringFault: false });
  expect(journal.stalls.map(({ text }) => text)).toEqual(['during aimed, which leaves a majority, s1 not served']);
});
