import { describe, expect, it } from 'vitest';
import { ControllerClient } from '../../../src/kv/cluster/controller-client.js';
import { type Entry, EntryKind, type ProposalWaiter } from '../../../src/raft/index.js';
import { PendingProposals } from '../../../src/raft/runtime/apply/pending-proposals.js';
import { Replica } from '../../../src/raft/runtime/replica.js';
import {
  type ControllerCommand,
  ControllerStateMachine,
  encodeControllerCommand,
} from '../../../src/shardctrl/index.js';
import { AskedOnce } from './controller/proposed-once.js';
import { SettingsKept } from './controller/settings-kept.js';
import { RefusedForGood } from './idempotency/rejection-is-final.js';

describe('ProposedOnce', () => {
  const command: ControllerCommand = { kind: 'change_settings', rebuildAfter_ms: 1_000 };
  const { apply } = ControllerStateMachine.prototype;
  const { propose } = ControllerClient.prototype;

  /** Proposes the command once per result, applies it `times` times, and returns the violations. */
  async function heard(answers: readonly string[], times: number): Promise<string[]> {
    const failed: string[] = [];
    ControllerClient.prototype.propose = () => Promise.resolve({ kind: answers.at(-1) } as never);
    ControllerStateMachine.prototype.apply = () => null as never;
    try {
      await new AskedOnce((what) => failed.push(what)).during(async () => {
        for (const _ of answers) await ControllerClient.prototype.propose(command, 1_000);
        for (let index = 1; index <= times; index++) {
          const data = encodeControllerCommand(command, index);
          ControllerStateMachine.prototype.apply({ index, kind: EntryKind.Command, data } as unknown as Entry);
        }
      });
    } finally {
      ControllerStateMachine.prototype.apply = apply;
      ControllerClient.prototype.propose = propose;
    }
    return failed;
  }

  it('detects a command logged twice, or logged despite a rejection', async () => {
    expect(await heard(['result', 'result'], 2)).toEqual([]);
    expect(await heard(['unknown'], 0)).toEqual([]);
    expect(await heard(['unknown'], 2)).toEqual([expect.stringContaining('more often than it was proposed')]);
    expect(await heard(['unavailable'], 1)).toEqual([expect.stringContaining('change_settings')]);
  });
});

describe('SettingsKept', () => {
  const balance = { auto: false, limit_percent: 30, hold_s: 120 };

  /** Returns the violations if applying the command results in these settings. */
  async function heard(command: ControllerCommand, after: object): Promise<string[]> {
    const { apply, settings } = ControllerStateMachine.prototype;
    const failed: string[] = [];
    let found: object = { rebuildAfter_ms: 5_000, balance };
    ControllerStateMachine.prototype.settings = () => found as never;
    ControllerStateMachine.prototype.apply = () => {
      found = after;
      return null as never;
    };
    try {
      await new SettingsKept((what) => failed.push(what)).during(async () => {
        const data = encodeControllerCommand(command, 1);
        ControllerStateMachine.prototype.apply({ index: 1, kind: EntryKind.Command, data } as unknown as Entry);
      });
    } finally {
      ControllerStateMachine.prototype.apply = apply;
      ControllerStateMachine.prototype.settings = settings;
    }
    return failed;
  }

  it('detects a change to a setting that the command does not name', async () => {
    const set = { kind: 'balance_settings', auto: true } as ControllerCommand;
    const due = { ...balance, auto: true };
    expect(await heard(set, { rebuildAfter_ms: 5_000, balance: due })).toEqual([]);
    expect(await heard(set, { rebuildAfter_ms: null, balance: due })).toEqual([expect.stringContaining('settings:')]);
    const allow = { kind: 'change_settings', rebuildAfter_ms: null } as ControllerCommand;
    expect(await heard(allow, { rebuildAfter_ms: null, balance })).toEqual([]);
    expect(await heard(allow, { rebuildAfter_ms: null, balance: due })).toHaveLength(1);
  });
});

describe('RejectionIsFinal', () => {
  it('detects a rejected proposal that is committed', async () => {
    const refused = new RefusedForGood(() => {});
    const { propose } = Replica.prototype;
    const told: string[] = [];
    Replica.prototype.propose = function (this: Replica, _data, waiter) {
      const pending = new PendingProposals();
      pending.add(7 as never, 3 as never, waiter);
      pending.committed(7 as never, 4 as never, null);
    };
    try {
      await refused.during(async () => {
        const waiter = { rejected: (reason: string) => told.push(reason) } as unknown as ProposalWaiter;
        Replica.prototype.propose.call({ group: 1 } as unknown as Replica, Buffer.alloc(0), waiter);
      });
    } finally {
      Replica.prototype.propose = propose;
    }
    expect(told).toEqual(['superseded']);
    expect([refused.fault(() => undefined), refused.fault(() => 4)]).toEqual([null, null]);
    expect(refused.fault((group, index) => (group === 1 && index === 7 ? 3 : undefined))).toMatch(
      /entry 7 of s1, of term 3, is committed/,
    );
  });
});
