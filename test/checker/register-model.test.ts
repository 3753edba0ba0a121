/** Tests the register model against classic anomalies and unusual but legal histories. */
import { describe, expect, it } from 'vitest';
import { checkLinearizable, type Violation } from '../../src/kv/chaos/checker/linearizability.ts';
import { registerModel } from '../../src/kv/chaos/checker/register-model.ts';
import { parseDiagram } from './history-diagram.ts';

function violationOf(diagram: string): Violation {
  const result = checkLinearizable(registerModel, parseDiagram(diagram));
  if (result.ok || result.kind !== 'violation') throw new Error(`accepted: ${diagram}`);
  return result.violation;
}

const expectAccepted = (diagram: string): void => {
  const result = checkLinearizable(registerModel, parseDiagram(diagram));
  expect(result.ok ? null : result.kind === 'violation' ? result.violation.message : result.message).toBeNull();
};

/** Asserts a violation whose message names the key and these operations. */
const expectRejected = (diagram: string, ...named: string[]): void => {
  const { message } = violationOf(diagram);
  for (const part of ['key k ', ...named]) expect(message).toContain(part);
};

describe('registerModel rejects', () => {
  it('a stale read after an acknowledged write', () => {
    expectRejected(
      `
      a: [put k one → stored]  [put k two → stored]
      b:                                             [get k → one]
      `,
      'b get k → found "one"',
      'a put k "two" → stored',
    );
  });

  it('reads of the new and then the old value during a write', () => {
    expectRejected(
      `
      a: [put k one → stored]  [put k two → stored                              ]
      b:                         [get k → two]  [get k → one]
      `,
      'b get k → found "one"',
    );
  });

  it('a lost update: two conditional puts on one revision both succeed', () => {
    expectRejected(
      `
      a: [put k one → stored 1]  [put k two   if=1 → stored 2]
      b:                         [put k three if=1 → stored 3]
      `,
      'if-match 1 → stored revision 2',
      'if-match 1 → stored revision 3',
    );
  });

  it('the loss of an acknowledged write', () => {
    expectRejected(
      `
      a: [put k one → stored]
      b:                       [get k → missing]
      `,
      'b get k → missing',
    );
  });

  it('a read of a value that has not been written', () => {
    expectRejected(
      `
      a: [put k one → stored]
      b:                       [get k → ghost]
      `,
      'b get k → found "ghost"',
    );
    expectRejected(
      `
      a:                [put k one → stored]
      b: [get k → one]
      `,
      'b get k → found "one"',
    );
    expectRejected(
      `
      a:                [put k one → ?
      b: [get k → one]
      `,
      'b get k → found "one"',
    );
  });

  it('writes that violate real-time order', () => {
    expectRejected(
      `
      a: [put k one → stored]                           [get k → one]
      b:                       [put k two → stored]
      `,
      'a get k → found "one"',
    );
    expectRejected(
      `
      a: [put k one → stored 7]
      b:                         [put k two → stored 6]
      `,
      'b put k "two" → stored revision 6',
    );
  });

  it('readers that disagree on the write order', () => {
    expectRejected(
      `
      a: [put k one → stored                ]
      b: [put k two → stored                ]
      c:                                        [get k → one]
      d:                                        [get k → two]
      `,
      'get k → found',
    );
  });

  it('two effects for one idempotency key', () => {
    expectRejected(
      `
      a: [put k one id=x → ?
      a:                     [put k one id=x → stored 5]  [put k one id=x → stored 9]
      `,
      'idempotency key x has conflicting responses',
      'stored revision 5',
      'stored revision 9',
    );
    expectRejected(
      `
      a: [put k one id=x → stored 5]                         [put k one id=x → stored 5]
      b:                              [put k two → stored 6]                               [get k → one]
      `,
      'b get k → found "one"',
    );
  });

  it('two deletes that both removed the key', () => {
    expectRejected(
      `
      a: [put k one → stored]  [delete k → deleted  ]
      b:                         [delete k → deleted  ]
      `,
      'a delete k → deleted',
      'b delete k → deleted',
    );
  });

  it('a deleted key that reappears', () => {
    expectRejected(
      `
      a: [put k one → stored 1]  [delete k → deleted 2]
      b:                                                 [get k → one 1]
      `,
      'b get k → found "one" revision 1',
    );
  });

  it('a revision reused after a delete', () => {
    expectRejected(
      `
      a: [put k one → stored 5]  [delete k → deleted 6]  [put k two → stored 6]
      `,
      'put k "two" → stored revision 6',
    );
  });

  it('a value with the wrong revision', () => {
    expectRejected(
      `
      a: [put k one → stored 5]  [put k two → stored 6]  [get k → two 5]
      `,
      'get k → found "two" revision 5',
    );
  });

  it('a version that skips or does not restart at 1', () => {
    expectRejected(
      `
      a: [put k one → stored 1 v1]  [put k two → stored 2 v3]
      `,
      'version 3',
    );
    expectRejected(
      `
      a: [put k one → stored 1 v1]  [delete k → deleted 2]  [put k two → stored 3 v2]
      `,
      'version 2',
    );
  });

  it('a wrongly evaluated precondition', () => {
    expectRejected(
      `
      a: [put k one → stored 1]  [put k two if=1 → refused 1]
      `,
      'precondition_failed',
    );
    expectRejected(
      `
      a: [put k one if-none=* → refused none]
      `,
      'precondition_failed',
    );
    expectRejected(
      `
      a: [put k one → stored 1]  [put k two if-none=* → stored 2]
      `,
      'if-none-match *',
    );
    expectRejected(
      `
      a: [put k one if=* → stored 2]
      `,
      'if-match *',
    );
    expectRejected(
      `
      a: [put k one → stored 1]  [delete k if=1 → missing]
      `,
      'delete k if-match 1 → missing',
    );
  });

  it('an open write that is observed and then undone', () => {
    expectRejected(
      `
      a: [put k one → stored]  [put k two → ?
      b:                                       [get k → two]  [get k → one]
      `,
      'b get k → found "one"',
    );
  });

  it('an open write applied twice', () => {
    expectRejected(
      `
      a: [put k one → ?
      b:                 [get k → one]  [put k two → stored]  [get k → one]
      `,
      'b get k → found "one"',
    );
  });
});

describe('registerModel accepts', () => {
  it('either value while a write is open, and then only the new one', () => {
    expectAccepted(`
      a: [put k one → stored]  [put k two → stored                            ]
      b:                         [get k → one] [get k → two] [get k → two]
    `);
  });

  it('an open write at any later time, or never', () => {
    expectAccepted(`
      a: [put k one → stored]  [put k two → ?
      b:                                       [get k → one]  [get k → one]
    `);
    expectAccepted(`
      a: [put k one → stored]  [put k two → ?
      b:                                       [put k three → stored]  [get k → three]  [get k → two]
    `);
  });

  it('an open delete that takes effect', () => {
    expectAccepted(`
      a: [put k one → stored]  [delete k → ?
      b:                                      [get k → one]  [get k → missing]  [delete k → missing]
    `);
  });

  it('a version gap explained by an open write, if a revision is free for it', () => {
    expectAccepted(`
      a: [put k one → stored 1 v1]  [put k two → ?
      b:                                            [put k three → stored 7 v3]
    `);
    expectRejected(
      `
      a: [put k one → stored 1 v1]  [put k two → ?
      b:                                            [put k three → stored 2 v3]
      `,
      'version 3',
    );
  });

  it('retries that repeat the first response', () => {
    expectAccepted(`
      a: [put k one id=x → ?
      a:                     [put k one id=x → stored 5]                          [put k one id=x → stored 5]
      b:                                                  [put k two → stored 6]                               [get k → two]
    `);
  });

  it('an idempotent write applied by its unanswered first attempt', () => {
    expectAccepted(`
      a: [put k one id=x → ?                                    [put k one id=x → stored 5]
      b:                     [get k → one]  [put k two → stored 6]                           [get k → two 6]
    `);
  });

  it('gaps between revisions', () => {
    expectAccepted(`
      a: [put k one → stored 5]  [put k two → stored 900]  [delete k → deleted 1000]  [put k three → stored 1001]
    `);
  });

  it('the only order that leaves a revision free, after trying another with the same final value', () => {
    expectAccepted(`
      a: [put k one → stored 5  ]
      b:   [put k two → stored  ]
      c:     [put k three → stored  ]
      d:                               [put k four if=6 → stored 9]
      e: [delete k → ?
    `);
  });

  it('a failed write that is never observed', () => {
    const history = parseDiagram(`
      a: [put k one → stored]  [put k two → stored]  [get k → one]
    `).map((op) => (op.value === 'two' ? { ...op, outcome: { kind: 'failed', reason: 'no_leader' } as const } : op));
    expect(checkLinearizable(registerModel, history).ok).toBe(true);
  });

  it('independent keys', () => {
    expectAccepted(`
      a: [put k one → stored 5]  [put l two → stored 6]  [get k → one 5]
      b:                         [get l → missing]
    `);
  });
});

describe('violation report', () => {
  it('contains the shortest prefix, the culprit and the longest valid order', () => {
    const violation = violationOf(`
      a: [put k one → stored 1]  [put k two → stored 2  ]                    [put k four → stored 8]
      b:                           [get k → two 2]  [get k → one 1]  [get k → two 2]
      c: [put l ten → stored 3]
    `);
    expect(violation.key).toBe('k');
    expect(violation.shortest).toBe(true);
    expect(violation.prefix.map(({ client, kind, outcome }) => [client, kind, outcome.kind])).toEqual([
      ['a', 'put', 'stored'],
      ['a', 'put', 'stored'],
      ['b', 'get', 'found'],
      ['b', 'get', 'found'],
    ]);
    expect(violation.culprits).toMatchObject([{ client: 'b', kind: 'get', outcome: { value: 'one' } }]);
    expect(violation.longest?.order.length).toBeGreaterThan(0);
    expect(violation.longest?.blocked.length).toBeGreaterThan(0);
  });

  it('has a readable message', () => {
    const { message } = violationOf(`
      a: [put k one → stored 1]  [put k two → stored 2]
      b:                                                 [get k → one 1]
    `);
    expect(message.split('\n').map((line) => line.replace(/ \[\d+, \d+\]$/, ''))).toEqual([
      'key k is not linearizable as a register:',
      '  #2 b get k → found "one" revision 1',
      'cannot be explained by the 3 operations of the key called until then.',
      'The longest order that fits (1 operations):',
      '  #0 a put k "one" → stored revision 1',
      'leaves value "one", revision 1; then none of these can come next:',
      '  #1 a put k "two" → stored revision 2',
      '    must come after #2 b get k → found "one" revision 1',
    ]);
  });
});
