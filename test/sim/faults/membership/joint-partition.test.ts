import { describe, expect, it } from 'vitest';
import type { ConfState } from '../../../../src/raft/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { JointPartition, sideOf } from './joint-partition.js';

const membersOf = (...ids: readonly number[]) => ids.map((id) => ({ id, node: `n${id}` }));
const joint = (voters: readonly number[], outgoing: readonly number[]): ConfState => ({
  voters: membersOf(...voters),
  outgoing: membersOf(...outgoing),
  learners: [],
  learnersNext: [],
  autoLeave: true,
});
const leader = (node: string, term: number, conf = joint([1, 2, 4], [1, 2, 3])): ReplicaView =>
  ({ node, group: 1, replica: { term, conf } }) as unknown as ReplicaView;

function setup(seed: number) {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const jointPartition = new JointPartition({
    scheduler,
    random: new SimRandom(seed),
    trace: new Trace(scheduler, false),
    nodes: ['n1', 'n2', 'n3', 'n4', 'n5'].map((id) => ({ id })),
    network: { heal: () => log.push('heals'), split: (...sides) => log.push(`splits ${sides.join(' from ')}`) },
    pause: (node) => {
      log.push(`${node} sleeps`);
      return () => log.push(`${node} wakes`);
    },
    readAt: (node, shard, keys) => log.push(`reads ${keys} of s${shard} at ${node}`),
    writeAt: async (node, shard) => {
      log.push(`writes k of s${shard} at ${node}`);
      return ['k'];
    },
  });
  return { scheduler, log, jointPartition };
}

const SPLIT = ['heals', 'splits n1,n4 from n2,n3,n5'];

/** Returns the fixture of the first seed whose log matches. */
function setupWhere(fits: (log: readonly string[]) => boolean) {
  for (let seed = 1; ; seed++) {
    const found = setup(seed);
    found.jointPartition.reconfigured(leader('n1', 3));
    if (fits(found.log)) return found;
  }
}

describe('JointPartition', () => {
  it('gives the leader a majority of the new voters but not of the old', () => {
    expect(sideOf('n1', joint([1, 2, 4], [1, 2, 3]))).toEqual(['n1', 'n4']);
    expect(sideOf('n1', joint([1, 2, 3, 4, 6], [1, 2, 3, 4, 5]))).toEqual(['n1', 'n6', 'n2']);
    expect(sideOf('n1', joint([1, 2], [1, 2, 3]))).toBeNull();
    expect(sideOf('n1', joint([1, 2, 3], []))).toBeNull();
  });

  it('lasts long enough for an election on either side', async () => {
    const { log, jointPartition, scheduler } = setupWhere((found) => found.length === 2);
    expect(log.splice(0)).toEqual(SPLIT);
    jointPartition.committed(leader('n2', 4));
    jointPartition.reconfigured(leader('n1', 3));
    await scheduler.runFor(5_000);
    expect(log).toEqual([]);
    await scheduler.runFor(5_000);
    expect(log).toEqual(['heals']);
  });

  it('resumes a paused leader and reads from it after the other side acknowledges a write', async () => {
    const { log, jointPartition, scheduler } = setupWhere((found) => found.length === 3);
    expect(log.splice(0)).toEqual([...SPLIT, 'n1 sleeps']);
    jointPartition.committed(leader('n1', 3));
    expect(log).toEqual([]);
    for (let i = 0; i < 2; i++) jointPartition.committed(leader('n2', 4));
    await scheduler.runFor(100);
    expect(log.splice(0)).toEqual(['writes k of s1 at n2', 'n1 wakes', 'reads k of s1 at n1']);
    await scheduler.runFor(10_000);
    expect(log).toEqual(['heals']);
  });

  it('resumes the leader even if no successor is elected', async () => {
    const { log, scheduler } = setupWhere((found) => found.length === 3);
    log.splice(0);
    await scheduler.runFor(10_000);
    expect(log).toEqual(['n1 wakes', 'heals']);
  });
});
