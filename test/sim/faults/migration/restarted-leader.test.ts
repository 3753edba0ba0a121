import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { RestartedLeader } from './restarted-leader.js';

const frozen = {} as unknown as Extract<KvResult, { kind: 'frozen' }>['receipt'];
const freeze: KvCommand = { kind: 'freeze', move: 7, round: 1, slots: [[1, 2]] };

function setup(leads: () => string | null) {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const members = ['n1', 'n2', 'n3'].map((node) => ({ node }));
  const fault = new RestartedLeader({
    scheduler,
    random: new SimRandom(3),
    trace: new Trace(scheduler, false),
    leaders: () => {
      const node = leads();
      return node === null
        ? []
        : [{ node, group: 1, replica: { isReadyLeader: true, members } } as unknown as ReplicaView];
    },
    quickRestart: (node) => log.push(`${node} restarts`),
    transferLeader: (view, to) => log.push(`${view.node} hands over to ${to}`),
  });
  return { scheduler, log, fault };
}

/** Repeats the trigger, because the fault fires only with some probability. */
function trigger(fault: RestartedLeader, command: KvCommand, result: KvResult, group = 1): void {
  for (let i = 0; i < 30; i++) fault.applied(command, result, group);
}

describe('RestartedLeader', () => {
  it('restarts a follower at a freeze, then transfers leadership to it', async () => {
    const { scheduler, log, fault } = setup(() => 'n2');
    trigger(fault, freeze, { kind: 'stale' });
    trigger(fault, freeze, { kind: 'frozen', receipt: frozen }, 2);
    expect(log).toEqual([]);
    trigger(fault, freeze, { kind: 'frozen', receipt: frozen });
    const transferee = log[0]!.slice(0, 2);
    expect(['n1', 'n3']).toContain(transferee);
    expect(log).toEqual([`${transferee} restarts`]);
    await scheduler.runFor(5_000);
    expect(log).toEqual([`${transferee} restarts`, `n2 hands over to ${transferee}`]);
    trigger(fault, { kind: 'thaw', move: 7, round: 1, slots: [[1, 2]] }, { kind: 'thawed' });
    expect(log).toHaveLength(3);
  });

  it('skips the transfer if that node already leads or there is no leader', async () => {
    for (const after of [null, 'n1', 'n3']) {
      let leads: string | null = 'n2';
      const { scheduler, log, fault } = setup(() => leads);
      trigger(fault, freeze, { kind: 'frozen', receipt: frozen });
      leads = after;
      await scheduler.runFor(5_000);
      const transferee = log[0]!.slice(0, 2);
      expect(log.slice(1)).toEqual(
        after === null || after === transferee ? [] : [`${after} hands over to ${transferee}`],
      );
    }
  });
});
