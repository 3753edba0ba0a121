/** Tests the revision checks. */
import { describe, expect, it } from 'vitest';
import { checkRevisions } from '../../src/kv/chaos/checker/revision-oracle.ts';
import { parseDiagram } from './history-diagram.ts';
import { generateHistory } from './history-generator.ts';

function violationOf(diagram: string): string | null {
  const result = checkRevisions(parseDiagram(diagram));
  return result.ok ? null : result.message;
}

describe('checkRevisions', () => {
  it('accepts generated histories', { tags: 'slow' }, () => {
    for (let seed = 1; seed <= 20; seed++) {
      const history = generateHistory({
        seed,
        keys: 5,
        operations: 2_000,
        clients: 16,
        revisions: true,
        unknown: 0.05,
      });
      expect(checkRevisions(history)).toEqual({ ok: true });
    }
  });

  it('accepts one revision reported by reads, failed preconditions and retries', () => {
    expect(
      violationOf(`
        a: [put k one id=x → stored 5]  [put k one id=x → stored 5]  [get k → one 5]  [put k two if=4 → refused 5]
        b:                                                           [get k → one 5]  [delete k → deleted 9]
      `),
    ).toBeNull();
  });

  it('rejects a decreasing revision', () => {
    expect(
      violationOf(`
        a: [put k one → stored 5]
        b:                         [put k two → stored 4]
      `),
    ).toContain('key k: revision 4 came after revision 5');
    expect(
      violationOf(`
        a: [put k one → stored 5]  [put k two → stored 6]
        b:                                                 [get k → one 5]
      `),
    ).toContain('b get k → found "one" revision 5');
    expect(
      violationOf(`
        a: [put k one → stored 5]  [get k → two 6]
        b:                                         [put k three if=3 → refused 5]
      `),
    ).toContain('revision 5 came after revision 6');
  });

  it('rejects a write that reuses an observed revision', () => {
    expect(
      violationOf(`
        a: [get k → one 5]
        b:                 [delete k → deleted 5]
      `),
    ).toContain('revision 5');
  });

  it('rejects a revision with two writes or two values', () => {
    expect(
      violationOf(`
        a: [put k one → stored 5]
        b: [put k two → stored 5]
      `),
    ).toContain('two writes have revision 5');
    expect(
      violationOf(`
        a: [get k → one 5]
        b: [get k → two 5]
      `),
    ).toContain('revision 5 has two values');
    expect(
      violationOf(`
        a: [delete k → deleted 5]
        b: [get k → two 5]
      `),
    ).toContain('revision 5 has two values');
  });

  it('does not order concurrent operations or different keys', () => {
    expect(
      violationOf(`
        a: [put k one → stored 5 ]
        b:   [put k two → stored 4 ]
        c:                            [put l one → stored 3]
      `),
    ).toBeNull();
  });
});
