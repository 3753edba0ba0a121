import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { Doubt } from './deposed-leader-read.js';

const MEMBERS = ['n1', 'n2', 'n3'].map((node) => ({ node }));
const leader = (node: string, term: number, group = 1): ReplicaView =>
  ({ node, group, replica: { term, members: MEMBERS } }) as unknown as ReplicaView;

/** A seed that draws no leadership transfer. */
const CUT_OFF_BY_TIME = 2;

const CUT_OFF = ['heals', 'splits n1 from n2,n3'];
const READS = 'reads some of s1 at n1';
const cutOffIn = (log: readonly string[]): string[] => log.filter((line) => CUT_OFF.includes(line));

function world(seed = CUT_OFF_BY_TIME, all = ['n1', 'n2', 'n3']) {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const doubt = new Doubt({
    scheduler,
    nodes: all.map((id) => ({ id, node: null })),
    random: new SimRandom(seed),
    trace: new Trace(scheduler, false),
    leaders: () => [leader('n9', 1, 0), leader('n1', 3)],
    network: {
      heal: () => log.push('heals'),
      split: (side, others) => log.push(`splits ${side} from ${others}`),
    },
    readAt: (node, shard, keys) => {
      const read = `reads ${keys ?? 'some'} of s${shard} at ${node}`;
      if (log.at(-1) !== read) log.push(read);
    },
    renewElsewhere: async (nodes, shard) => {
      log.push(`writes k of s${shard} not at ${nodes}`);
      return ['k'];
    },
    handOver: ({ node, group }, to) => log.push(`${node} hands s${group} over to ${to}`),
  });
  return { scheduler, log, doubt };
}

describe('DeposedLeaderRead', () => {
  it('reads from the old leader after its successor acknowledges a write, then heals', async () => {
    const { scheduler, log, doubt } = world();
    doubt.begin();
    await scheduler.runFor(100);
    expect(log[0]).toBe(READS);
    expect(cutOffIn(log.splice(0))).toEqual(CUT_OFF);
    for (const other of [leader('n2', 3), leader('n2', 4, 2)]) doubt.committed(other);
    expect(log).toEqual([]);
    doubt.committed(leader('n2', 4));
    await scheduler.runFor(100);
    const after = log.splice(0);
    expect(after.slice(0, 2)).toEqual(['writes k of s1 not at n1', 'reads k of s1 at n1']);
    expect(cutOffIn(after)).toEqual(['heals']);
    await scheduler.runFor(10_000);
    expect(log).toEqual([]);
  });

  it('half the time, transfers leadership and isolates the leader when the transferee campaigns', async () => {
    const heirs: string[] = [];
    for (let seed = 1; seed <= 40; seed++) {
      const { scheduler, log, doubt } = world(seed);
      doubt.begin();
      await scheduler.runFor(100);
      const heir = / hands s1 over to (n\d)/.exec(log.join())?.[1];
      if (heir === undefined) continue;
      heirs.push(heir);
      expect(cutOffIn(log)).toEqual([]);
      doubt.campaigns(leader(heir, 4, 2));
      expect(cutOffIn(log)).toEqual([]);
      for (let i = 0; i < 2; i++) doubt.campaigns(leader(heir, 4));
      expect(cutOffIn(log)).toEqual(CUT_OFF);
    }
    expect(heirs.length).toBeGreaterThan(10);
    expect(heirs.length).toBeLessThan(30);
    expect(new Set(heirs)).toEqual(new Set(['n2', 'n3']));
  });

  it('half the time, reads through a non-member that is isolated with the leader', async () => {
    const asked: string[] = [];
    for (let seed = 1; seed <= 40; seed++) {
      const { scheduler, log, doubt } = world(seed, ['n1', 'n2', 'n3', 'n4', 'n5']);
      doubt.begin();
      doubt.campaigns(leader('n2', 4));
      await scheduler.runFor(100);
      const split = log.find((line) => line.startsWith('splits'));
      doubt.committed(leader('n2', 4));
      await scheduler.runFor(1_000);
      const companion = /^splits n1,(n\d) /.exec(split ?? '')?.[1];
      if (companion !== undefined) {
        expect(log).toContain(`writes k of s1 not at n1,${companion}`);
        asked.push(companion);
      }
      const read = log.indexOf(`reads k of s1 at ${companion ?? 'n1'}`);
      expect(read).toBeGreaterThan(0);
      expect(log.indexOf('heals', read)).toBeGreaterThan(read);
    }
    expect(asked.length).toBeGreaterThan(10);
    expect(asked.length).toBeLessThan(30);
    expect(new Set(asked)).toEqual(new Set(['n4', 'n5']));
  });

  it('heals if no successor is elected', async () => {
    const { scheduler, log, doubt } = world();
    doubt.begin();
    await scheduler.runFor(10_000);
    expect(cutOffIn(log)).toEqual([...CUT_OFF, 'heals']);
  });
});
