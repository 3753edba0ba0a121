import { describe, expect, it } from 'vitest';
import { Acknowledged } from './acknowledged.js';
import type { Fault } from './faults.js';
import { compiled, simulatedModules, totalOf } from './ledger.js';
import { seedsToTry } from './seeds-to-try.js';
import { type Attempt, shrink } from './shrink.js';

describe('shrinking a failing seed', () => {
  const all: Attempt = { faults: ['kill', 'loss', 'pause', 'shuttle'], seconds: 60 };
  const needs =
    (...needed: Fault[]) =>
    async ({ faults, seconds }: Attempt): Promise<string | null> =>
      needed.every((fault) => faults.includes(fault)) && seconds >= 20 ? `with ${faults.join(' ')}` : null;

  it('leaves the faults that it takes, and the time', async () => {
    expect(await shrink(all, needs('loss', 'shuttle'))).toEqual({
      faults: ['loss', 'shuttle'],
      seconds: 30,
      violation: 'with loss shuttle',
      runs: 7,
    });
  });

  it('says so where the seed does not fail', async () => {
    expect(await shrink(all, needs('rot'))).toBeNull();
  });

  it('keeps at least one fault: without any there is nothing to be seen', async () => {
    expect((await shrink(all, needs()))?.faults).toEqual(['shuttle']);
  });
});

describe('the seeds that a mutant is tried with', () => {
  const found = { a: 4, b: 4, c: 3, d: 5, late: 9 };

  it('begin with the one that has found it, and go on with those that have found most', () => {
    expect(seedsToTry('d', { from: 1, seeds: 5 }, found)).toEqual([5, 4, 3, 1, 2]);
  });

  it('are those of its budget, whichever has found it before', () => {
    expect(seedsToTry('late', { from: 2, seeds: 3 }, found)).toEqual([4, 3, 2]);
  });
});

describe('the ledger', () => {
  const line = (src: string, from: number, seeds: number, failed: number[] = []): string =>
    JSON.stringify({ src, test: 't', date: 'd', seconds: 60, from, seeds, failed, simulated_s: 66 * seeds, cpu_s: 1 });

  it('counts the seeds of the present code only, each once', () => {
    const text = `${[line('a', 1, 100), line('b', 1, 5_000), line('a', 51, 100, [60]), ''].join('\n')}`;
    expect(totalOf(text, 'a')).toEqual({ seeds: 150, simulated_s: 200 * 66, failed: [60] });
    expect(totalOf(`${text}${line('a', 60, 1)}\n`, 'a').failed).toEqual([]);
    expect(totalOf(text, 'c')).toEqual({ seeds: 0, simulated_s: 0, failed: [] });
  });

  it('takes for the present code what the simulator runs of it, and not what it never loads', async () => {
    const modules = await simulatedModules();
    expect(modules).toEqual(
      expect.arrayContaining([
        'src/raft/core/election.ts',
        'src/raft/log/segments/recovery.ts',
        'src/shardctrl/planner/planner.ts',
        'src/kv/store/migration/slot-commands.ts',
        'src/kv/routing/router.ts',
        'src/kv/client/quorate-client.ts',
      ]),
    );
    // Engines and connections are the simulator's own.
    const others = /^src\/(kv\/(cli\/|http\/openapi|store\/engine\/level)|raft\/log\/worker|raft\/transport\/tcp)/;
    expect(modules.filter((path) => others.test(path))).toEqual([]);
  });

  it('tells code that runs in another way from code that only reads in another way', async () => {
    const [said, retold, changed] = await Promise.all([
      compiled('/** Why. */\nexport const wait = (ms: number): number => ms + 1;'),
      compiled('// Because.\nexport const wait = (ms: Milliseconds): number =>\n  ms + 1;'),
      compiled('/** Why. */\nexport const wait = (ms: number): number => ms + 2;'),
    ]);
    expect(retold).toBe(said);
    expect(changed).not.toBe(said);
  });
});

describe('what was acknowledged of a key', () => {
  it('is what a read that may be so and so old must show at least, also where answers come late and out of order', () => {
    const acknowledged = new Acknowledged();
    acknowledged.note('k', 5, 1_000);
    acknowledged.note('k', 9, 2_000);
    acknowledged.note('k', 7, 3_000);
    acknowledged.note('other', 99, 0);
    expect([999, 1_000, 1_999, 2_000, 9_999].map((atMs) => acknowledged.by('k', atMs))).toEqual([0, 5, 5, 9, 9]);
    expect(acknowledged.by('nobody', 9_999)).toBe(0);
  });
});
