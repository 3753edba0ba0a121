/** Shows each migration invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import type { SlotRanges } from '../../../../src/shardctrl/index.ts';
import type { ReplicaView } from '../invariant.ts';
import { check, view } from '../stubs.ts';
import { LocalChangeCursor } from './local-change-cursor.ts';
import { NoCopyWhileFrozen } from './no-copy-while-frozen.ts';
import { OneOwner } from './one-owner.ts';
import { ReleaseAfterInstall } from './release-after-install.ts';
import { ThawAfterFence } from './thaw-after-fence.ts';

const RESULTS: Readonly<Record<string, string>> = { freeze: 'frozen', thaw: 'thawed', abort_import: 'aborted' };

describe('migration ordering rules', () => {
  it.each([
    ['unfreeze', true],
    ['freeze 1, unfreeze', false],
    ['freeze 1, abort_import, unfreeze', true],
    ['freeze 1, thaw 1', false],
    ['freeze 1, fence 1, thaw 1, unfreeze', true],
    ['freeze 1, fence 1, thaw 1, freeze 2, thaw 2', false],
    ['freeze 1000000, unfreeze', true],
  ])('ThawAfterFence: "%s" is valid: %s', (steps, valid) => {
    const rule = new ThawAfterFence();
    const violations = steps.split(', ').map((step) => {
      const [kind = '', round] = step.split(' ');
      return rule.applied(
        { kind, move: 7, round: Number(round) } as KvCommand,
        { kind: RESULTS[kind] ?? 'ok' } as KvResult,
      );
    });
    expect(violations.every((violation) => violation === null)).toBe(valid);
  });

  it('NoCopyWhileFrozen: detects a copy between a cutover and its thaw', () => {
    const failed: string[] = [];
    const rule = new NoCopyWhileFrozen((what) => failed.push(what));
    for (const what of ['copy', 'cut_over', 'thaw', 'copy', 'cut_over'] as const) rule.onRequest(what, 7);
    rule.onRequest('copy', 8);
    expect(failed).toEqual([]);
    rule.onRequest('copy', 7);
    expect(failed).toHaveLength(1);
  });

  it('LocalChangeCursor: detects a cursor from another state machine', () => {
    const failed: string[] = [];
    const rule = new LocalChangeCursor((what) => failed.push(what));
    const leader = { changeSequence: 4 };
    for (const since of [0, 2, 4]) rule.copies(leader, since);
    expect(failed).toEqual([]);
    rule.copies({ changeSequence: 9 }, 4);
    expect(failed).toHaveLength(1);
  });
});

describe('ReleaseAfterInstall', () => {
  const slots = [[0, 9]] as const;

  it('accepts a release only after the install', () => {
    const invariant = new ReleaseAfterInstall();
    const remove: KvCommand = { kind: 'release', move: 7, slots };
    expect(invariant.applied(remove, { kind: 'stale' })).toBeNull();
    expect(invariant.applied(remove, { kind: 'ok' })).toMatch(/move 7 was released/);
    const totals = { keys: 0, bytes: 0, digest: '', idempotencyRecords: 0 };
    const install: KvCommand = {
      kind: 'install',
      move: 7,
      slots,
      round: 1,
      digest: '',
      revision: 0,
      clockMs: 0,
      handoff: { freeze: [1, 1], inherited: [] },
    };
    expect(invariant.applied(install, { kind: 'installed', index: 3, totals })).toBeNull();
    expect(invariant.applied(remove, { kind: 'ok' })).toBeNull();
  });
});

describe('OneOwner', () => {
  it('skips corrupt replicas and followers receiving a snapshot, but not leaders', () => {
    const invariant = new OneOwner();
    const serving = (group: number, role: string, applied: number, slots: SlotRanges, more: object = {}): ReplicaView =>
      view(
        { failure: null, snapshotIncoming: false, role, applied, machine: { servedSlots: () => slots }, ...more },
        group,
      );
    expect(check(invariant, serving(2, 'follower', 5, [[0, 9]]))).toBeNull();
    // Slot 3 would appear to have two owners if the first of these were skipped, or either of the next two were not.
    expect(check(invariant, serving(2, 'leader', 6, [[5, 9]], { snapshotIncoming: true }))).toBeNull();
    expect(check(invariant, serving(2, 'follower', 7, [[0, 9]], { snapshotIncoming: true }))).toBeNull();
    expect(check(invariant, serving(2, 'leader', 8, [[0, 9]], { failure: 'rot' }))).toBeNull();
    expect(check(invariant, serving(1, 'leader', 3, [[0, 4]]))).toBeNull();
    expect(check(invariant, serving(1, 'leader', 4, [[0, 5]]))).toMatch(/slot 5 is served by s1 and by s2/);
  });
});
