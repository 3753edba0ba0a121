import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { DeposedLeaderRead } from './deposed-leader-read.js';

const MEMBERS = ['n1', 'n2', 'n3'].map((node) => ({ node }));
const leader = (node: string, term: number, group = 1): ReplicaView =>
  ({ node, group, replica: { term, members: MEMBERS } }) as unknown as ReplicaView;

/** A seed that draws no leadership transfer. */
const SEED_WITHOUT_TRANSFER = 2;

const CUT_OFF = ['heals', 'splits n1 from n2,n3'];
const READS = 'reads some of s1 at n1';
const cutOffIn = (log: readonly string[]): string[] => log.filter((line) => CUT_OFF.includes(line));

function setup(seed = SEED_WITHOUT_TRANSFER, all = ['n1', 'n2', 'n3']) {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const deposedRead = new DeposedLeaderRead({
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
    writeElsewhere: async (nodes, shard) => {
      log.push(`writes k of s${shard} not at ${nodes}`);
      return ['k'];
    },
    transferLeader: ({ node, group }, to) => log.push(`${node} hands s${group} over to ${to}`),
  });
  return { scheduler, log, deposedRead };
}

describe('DeposedLeaderRead', () => {
  it('reads from the old leader after its successor acknowledges a write, then heals', async () => {
    const { scheduler, log, deposedRead } = setup();
    deposedRead.begin();
    await scheduler.runFor(100);
    expect(log[0]).toBe(READS);
    expect(cutOffIn(log.splice(0))).toEqual(CUT_OFF);
    for (const other of [leader('n2', 3), leader('n2', 4, 2)]) deposedRead.committed(other);
    expect(log).toEqual([]);
    deposedRead.committed(leader('n2', 4));
    await scheduler.runFor(100);
    const after = log.splice(0);
    expect(after.slice(0, 2)).toEqual(['writes k of s1 not at n1', 'reads k of s1 at n1']);
    expect(cutOffIn(after)).toEqual(['heals']);
    await scheduler.runFor(10_000);
    expect(log).toEqual([]);
  });

  it('half the time, transfers leadership and isolates the leader when the transferee campaigns', async () => {
    const transferees: string[] = [];
    for (let seed = 1; seed <= 40; seed++) {
      const { scheduler, log, deposedRead } = setup(seed);
      deposedRead.begin();
      await scheduler.runFor(100);
      const transferee = / hands s1 over to (n\d)/.exec(log.join())?.[1];
      if (transferee === undefined) continue;
      transferees.push(transferee);
      expect(cutOffIn(log)).toEqual([]);
      deposedRead.campaigns(leader(transferee, 4, 2));
      expect(cutOffIn(log)).toEqual([]);
      for (let i = 0; i < 2; i++) deposedRead.campaigns(leader(transferee, 4));
      expect(cutOffIn(log)).toEqual(CUT_OFF);
    }
    expect(transferees.length).toBeGreaterThan(10);
    expect(transferees.length).toBeLessThan(30);
    expect(new Set(transferees)).toEqual(new Set(['n2', 'n3']));
  });

  it('half the time, reads through a non-member that is isolated with the leader', async () => {
    const companions: string[] = [];
    for (let seed = 1; seed <= 40; seed++) {
      const { scheduler, log, deposedRead } = setup(seed, ['n1', 'n2', 'n3', 'n4', 'n5']);
      deposedRead.begin();
      deposedRead.campaigns(leader('n2', 4));
      await scheduler.runFor(100);
      const split = log.find((line) => line.startsWith('splits'));
      deposedRead.committed(leader('n2', 4));
      await scheduler.runFor(1_000);
      const companion = /^splits n1,(n\d) /.exec(split ?? '')?.[1];
      if (companion !== undefined) {
        expect(log).toContain(`writes k of s1 not at n1,${companion}`);
        companions.push(companion);
      }
      const read = log.indexOf(`reads k of s1 at ${companion ?? 'n1'}`);
      expect(read).toBeGreaterThan(0);
      expect(log.indexOf('heals', read)).toBeGreaterThan(read);
    }
    expect(companions.length).toBeGreaterThan(10);
    expect(companions.length).toBeLessThan(30);
    expect(new Set(companions)).toEqual(new Set(['n4', 'n5']));
  });

  it('heals if no successor is elected', async () => {
    const { scheduler, log, deposedRead } = setup();
    deposedRead.begin();
    await scheduler.runFor(10_000);
    expect(cutOffIn(log)).toEqual([...CUT_OFF, 'heals']);
  });
});
