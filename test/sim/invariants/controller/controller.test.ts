/** Shows each controller invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { ControllerClient } from '../../../../src/kv/cluster/map/controller-client.ts';
import { type Entry, EntryKind } from '../../../../src/raft/index.ts';
import {
  type ControllerCommand,
  ControllerStateMachine,
  encodeControllerCommand,
} from '../../../../src/shardctrl/index.ts';
import type { ReplicaView } from '../invariant.ts';
import { check, view } from '../stubs.ts';
import { ImmutableMaps } from './immutable-maps.ts';
import { MonotonicEpochs } from './monotonic-epochs.ts';
import { ProposedOnce } from './proposed-once.ts';
import { SettingsKept } from './settings-kept.ts';
import { SlotsCovered } from './slots-covered.ts';

describe('MonotonicEpochs', () => {
  const holder = (id: string, epoch: number) => {
    const listeners: (() => void)[] = [];
    const onChange = (listener: () => void): (() => void) => {
      listeners.push(listener);
      return () => {};
    };
    const maps = { epoch, onChange };
    const set = (next: number): void => {
      maps.epoch = next;
      for (const listener of listeners) listener();
    };
    return { id, node: { maps }, set };
  };

  it('detects any decrease within a process, but allows one across a restart', () => {
    const invariant = new MonotonicEpochs();
    const first = holder('n1', 3);
    const next = holder('n1', 1);
    expect(invariant.check([first])).toBeNull();
    expect(invariant.check([next])).toBeNull();
    next.set(2);
    first.set(5);
    expect(invariant.check([first, next])).toBeNull();
    first.set(4);
    first.set(6);
    expect(invariant.check([first, next])).toMatch(/n1 went back from epoch 5 to 4/);
  });
});

describe('SlotsCovered', () => {
  const mapOf = (epoch: number, ...slots: [number, number][][]): ReplicaView =>
    view(
      {
        failure: null,
        snapshotIncoming: false,
        machine: { map: () => ({ epoch, shards: slots.map((each) => ({ slots: each })) }) },
      },
      0,
    );

  it('accepts maps that assign each slot once', () => {
    const invariant = new SlotsCovered();
    expect(check(invariant, mapOf(1, [[0, 99]], [[100, 16_383]]))).toBeNull();
    expect(
      check(
        invariant,
        mapOf(
          2,
          [
            [0, 9],
            [20, 16_383],
          ],
          [[10, 19]],
        ),
      ),
    ).toBeNull();
  });

  it('detects a slot with no owner or two', () => {
    expect(check(new SlotsCovered(), mapOf(1, [[0, 9]], [[11, 16_383]]))).toMatch(/slots 10-10 have no owner/);
    expect(check(new SlotsCovered(), mapOf(1, [[0, 16_382]]))).toMatch(/slots 16383-16383 have no owner/);
    expect(check(new SlotsCovered(), mapOf(1, [[0, 10]], [[10, 16_383]]))).toMatch(/slot 10 belongs to two/);
  });
});

describe('ImmutableMaps', () => {
  const mapped = (machine: object) => view({ failure: null, snapshotIncoming: false, machine }, 0);
  const maps = [0, 1, 2].map((epoch) => ({ epoch, shards: [] }));

  it('detects an epoch whose map changes', () => {
    const invariant = new ImmutableMaps();
    expect(check(invariant, mapped({ map: () => maps[1] }))).toBeNull();
    expect(check(invariant, mapped({ map: () => maps[2] }))).toBeNull();
    expect(invariant.checkHistory({ mapAt: (epoch) => maps[epoch] as never })).toBeNull();
    expect(invariant.checkHistory({ mapAt: () => maps[2] as never })).toMatch(/epoch 1 is returned as/);
    expect(check(invariant, mapped({ map: () => ({ epoch: 2, shards: [{ id: 1 }] }) }))).toMatch(
      /epoch 2 is .* it was/,
    );
  });
});

describe('ProposedOnce', () => {
  const command: ControllerCommand = { kind: 'change_settings', rebuildAfterMs: 1_000 };
  const { apply } = ControllerStateMachine.prototype;
  const { propose } = ControllerClient.prototype;

  /** Proposes the command once per result, applies it `times` times, and returns the violations. */
  async function violationsOf(results: readonly string[], times: number): Promise<string[]> {
    const failed: string[] = [];
    ControllerClient.prototype.propose = () => Promise.resolve({ kind: results.at(-1) } as never);
    ControllerStateMachine.prototype.apply = () => null as never;
    try {
      await new ProposedOnce((what) => failed.push(what)).during(async () => {
        for (const _ of results) await ControllerClient.prototype.propose(command, 1_000);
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
    expect(await violationsOf(['result', 'result'], 2)).toEqual([]);
    expect(await violationsOf(['unknown'], 0)).toEqual([]);
    expect(await violationsOf(['unknown'], 2)).toEqual([expect.stringContaining('more often than it was proposed')]);
    expect(await violationsOf(['unavailable'], 1)).toEqual([expect.stringContaining('change_settings')]);
  });
});

describe('SettingsKept', () => {
  const balance = { auto: false, limit_percent: 30, hold_s: 120 };

  /** Returns the violations if applying the command results in these settings. */
  async function violationsOf(command: ControllerCommand, after: object): Promise<string[]> {
    const { apply, settings } = ControllerStateMachine.prototype;
    const failed: string[] = [];
    let found: object = { rebuildAfterMs: 5_000, balance };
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
    const expected = { ...balance, auto: true };
    expect(await violationsOf(set, { rebuildAfterMs: 5_000, balance: expected })).toEqual([]);
    expect(await violationsOf(set, { rebuildAfterMs: null, balance: expected })).toEqual([
      expect.stringContaining('settings:'),
    ]);
    const allow = { kind: 'change_settings', rebuildAfterMs: null } as ControllerCommand;
    expect(await violationsOf(allow, { rebuildAfterMs: null, balance, rebuildAfterSource: 'operator' })).toEqual([]);
    expect(
      await violationsOf(allow, { rebuildAfterMs: null, balance: expected, rebuildAfterSource: 'operator' }),
    ).toHaveLength(1);
  });
});
