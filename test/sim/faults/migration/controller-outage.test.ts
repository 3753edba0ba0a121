import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SlotState } from '../../../../src/shardctrl/index.ts';
import { SimScheduler } from '../../../support/clock.ts';
import { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';
import { ControllerOutage } from './controller-outage.ts';

const FREEZE: KvCommand = { kind: 'freeze', move: 7, round: 1, slots: [[1, 2]] };
const FROZEN = { kind: 'frozen' } as unknown as KvResult;
const INSTALL = { kind: 'install', move: 7 } as unknown as KvCommand;
const INSTALLED = { kind: 'installed' } as unknown as KvResult;

function setup() {
  const scheduler = new SimScheduler();
  const failed: string[] = [];
  const source = { term: 3, state: SlotState.Frozen as SlotState, commit: 9 };
  let muted = false;
  const view = (node: string, group: number, machine: object): ReplicaView =>
    ({
      node,
      group,
      replica: { isReadyLeader: true, term: source.term, commit: source.commit, lastIndex: 9, machine },
    }) as unknown as ReplicaView;
  const outage = new ControllerOutage({
    scheduler,
    random: new SeededRandom(3),
    trace: new Trace(scheduler, false),
    network: {
      filterRaft: (filter) => {
        muted = filter !== null;
      },
      delayRpc: () => {},
    },
    leaders: () => [
      view('n3', 0, { batches: () => [{ move: 7, to: 2 }] }),
      view('n1', 1, { stateOf: () => source.state, moveOf: () => 7 }),
      view('n2', 2, {}),
    ],
    failed: (what) => failed.push(what),
  });
  /** Repeats the trigger, because the fault fires only with some probability. */
  const freeze = (): void => {
    for (let i = 0; i < 30; i++) outage.applied(FREEZE, FROZEN, 1);
  };
  return { scheduler, failed, source, outage, freeze, muted: () => muted };
}

describe('ControllerOutage', () => {
  it('starts at a freeze and reports slots that stay frozen', async () => {
    const { scheduler, failed, freeze, muted } = setup();
    freeze();
    expect(muted()).toBe(true);
    await scheduler.runFor(20_000);
    expect(muted()).toBe(false);
    expect(failed).toEqual([expect.stringContaining('slot 1 of s1 is frozen by move 7')]);
  });

  it('reports nothing after a thaw, an install, a leader change or stalled commits', async () => {
    const thawed = setup();
    const installed = setup();
    const deposed = setup();
    const full = setup();
    for (const { freeze } of [thawed, installed, deposed, full]) freeze();
    thawed.source.state = SlotState.Exporting;
    installed.outage.applied(INSTALL, INSTALLED, 2);
    deposed.source.term++;
    full.source.commit = 8;
    for (const { scheduler, failed } of [thawed, installed, deposed, full]) {
      await scheduler.runFor(20_000);
      expect(failed).toEqual([]);
    }
  });
});
