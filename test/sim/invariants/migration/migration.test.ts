import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/store/index.js';
import { OwnMarks } from './local-change-cursor.js';
import { NoCopyWhileFrozen } from './no-copy-while-frozen.js';
import { ServedAfterRefusal } from './thaw-after-fence.js';

const ANSWERS: Readonly<Record<string, string>> = { freeze: 'frozen', thaw: 'thawed', abort_import: 'aborted' };

describe('migration ordering rules', () => {
  it.each([
    ['unfreeze', true],
    ['freeze 1, unfreeze', false],
    ['freeze 1, abort_import, unfreeze', true],
    ['freeze 1, thaw 1', false],
    ['freeze 1, bar 1, thaw 1, unfreeze', true],
    ['freeze 1, bar 1, thaw 1, freeze 2, thaw 2', false],
    ['freeze 1000000, unfreeze', true],
  ])('ThawAfterFence: "%s" is valid: %s', (steps, may) => {
    const rule = new ServedAfterRefusal();
    const verdicts = steps.split(', ').map((step) => {
      const [kind = '', round] = step.split(' ');
      return rule.applied(
        { kind, move: 7, round: Number(round) } as KvCommand,
        { kind: ANSWERS[kind] ?? 'ok' } as KvResult,
      );
    });
    expect(verdicts.every((verdict) => verdict === null)).toBe(may);
  });

  it('NoCopyWhileFrozen: detects a copy between a cutover and its thaw', () => {
    const failed: string[] = [];
    const rule = new NoCopyWhileFrozen((what) => failed.push(what));
    for (const what of ['copy', 'cut_over', 'thaw', 'copy', 'cut_over'] as const) rule.asked(what, 7);
    rule.asked('copy', 8);
    expect(failed).toEqual([]);
    rule.asked('copy', 7);
    expect(failed).toHaveLength(1);
  });

  it('LocalChangeCursor: detects a cursor from another state machine', () => {
    const failed: string[] = [];
    const rule = new OwnMarks((what) => failed.push(what));
    const leader = { changeSequence: 4 };
    for (const since of [null, 0, 4]) rule.copies(leader, since);
    expect(failed).toEqual([]);
    rule.copies({ changeSequence: 9 }, 4);
    expect(failed).toHaveLength(1);
  });
});
