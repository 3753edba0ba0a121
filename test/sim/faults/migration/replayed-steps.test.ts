import { describe, expect, it } from 'vitest';
import { decodeCommand, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import type { Fault } from '../catalog.js';
import { ReplayedSteps } from './replayed-steps.js';

const slots: [number, number][] = [[1, 2]];
const RECEIPT = {
  index: 1,
  keys: 0,
  bytes: 0,
  idempotencyRecords: 0,
  digest: 'ab'.repeat(16),
  revision: 9,
  clockMs: 3,
};
const frozen: KvResult = { kind: 'frozen', receipt: RECEIPT };
const freeze = (round: number): KvCommand => ({ kind: 'freeze', move: 7, round, slots });
const fence = (round: number): KvCommand => ({ kind: 'fence', move: 7, round, slots });

/** Reports each [shard, command, result] as applied, and returns the steps replayed to shard 2. */
async function late(faults: readonly Fault[], ...applied: readonly [number, KvCommand, KvResult][]): Promise<string[]> {
  const scheduler = new SimScheduler();
  const proposed: string[] = [];
  const replica = {
    isReadyLeader: true,
    machine: { clockMs: 5 },
    propose: (bytes: Uint8Array) => {
      const decoded = decodeCommand(bytes);
      if (!('command' in decoded)) throw new Error('undecodable command');
      proposed.push(`${decoded.command.kind} ${'round' in decoded.command ? decoded.command.round : ''}`);
    },
  };
  const source = { ...replica, propose: () => {} };
  const steps = new ReplayedSteps({
    scheduler,
    nodes: [{ id: 'n1', clock: { run: (what: () => void) => what() } } as unknown as SimNode],
    random: new SimRandom(2),
    faults: new Set(faults),
    leaders: () =>
      [source, replica].map((replica, i) => ({ node: 'n1', group: i + 1, replica }) as unknown as ReplicaView),
    trace: new Trace(scheduler, false),
  });
  for (const [group, command, result] of applied) steps.applied(command, result, group);
  await scheduler.runFor(1_000);
  return proposed;
}

const rounds = Array.from({ length: 10 }, (_, i): [number, KvCommand, KvResult][] => [
  [1, freeze(i + 1), frozen],
  [2, fence(i + 1), { kind: 'ok' }],
]).flat();

describe('ReplayedSteps', () => {
  it('replays earlier Fences, and the Install of a fenced round', async () => {
    const found = await late(['replayed_step'], ...rounds);
    expect(found.filter((step) => step.startsWith('fence')).length).toBeGreaterThan(1);
    expect(found.filter((step) => step.startsWith('install')).length).toBeGreaterThan(1);
    expect(found.filter((step) => step.startsWith('freeze'))).toEqual([]);
  });

  it('duplicates the Freeze of each later round with restarted_leader', async () => {
    const applied = [1, 2, 2, 3].map((round): [number, KvCommand, KvResult] => [2, freeze(round), frozen]);
    expect(await late(['restarted_leader'], ...applied)).toEqual(['freeze 2', 'freeze 3']);
  });

  it('does not cascade, and does nothing unless enabled', async () => {
    const again = Array.from({ length: 50 }, (): [number, KvCommand, KvResult] => [2, fence(1), { kind: 'ok' }]);
    expect((await late(['replayed_step'], ...again)).length).toBeLessThanOrEqual(1);
    expect(await late(['late_install'], ...rounds)).toEqual([]);
  });
});
