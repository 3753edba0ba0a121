/** Tests how manual membership changes are chosen and tracked. */
import { describe, expect, it } from 'vitest';
import { SimRandom } from '../../support/random.js';
import { type ChangeBounds, changeResult, drawChange } from './manual-changes.js';

const bounds = (eligible: string, preferred: string | null = null): ChangeBounds => ({
  eligible: eligible.split(' ').filter(Boolean),
  replicas: 3,
  preferred,
});
const drawn = (members: string, within: ChangeBounds): string[] => {
  const random = new SimRandom('changes');
  const all = Array.from({ length: 100 }, () => drawChange(members.split(' '), within, random));
  return [...new Set(all.map((change) => JSON.stringify(change)))].sort();
};

describe('drawChange', () => {
  it('replaces or adds a member if a node is available', () => {
    expect(drawn('n1 n2 n3', bounds('n1 n2 n3 n4'))).toEqual([
      '{"add":["n4"],"remove":["n1"]}',
      '{"add":["n4"],"remove":["n2"]}',
      '{"add":["n4"],"remove":["n3"]}',
      '{"add":["n4"],"remove":[]}',
    ]);
  });

  it('returns null if no node is available', () => {
    expect(drawn('n1 n2 n3', bounds('n1 n2 n3'))).toEqual(['null']);
    expect(drawn('n1 n2', bounds('n1 n2'))).toEqual(['null']);
  });

  it('shrinks an over-replicated shard and never grows it', () => {
    const four = drawn('n1 n2 n3 n4', bounds('n1 n2 n3 n4'));
    expect(four).toHaveLength(4);
    for (const change of four) expect(change).toMatch(/^\{"add":\[\],"remove":\["n[1-4]"\]\}$/);
    for (const change of drawn('n1 n2 n3 n4', bounds('n5'))) expect(change).not.toContain('"remove":[]');
  });

  it('prefers the joining node', () => {
    for (const change of drawn('n1 n2 n3', bounds('n4 n5 n6', 'n5'))) expect(change).toContain('"add":["n5"]');
  });
});

describe('changeResult', () => {
  const change = { add: ['n4'], remove: ['n1'] };
  const seen = (members: string, waits_for: string | null = null) => ({
    id: 's1',
    members: members.split(' '),
    joining: [],
    leaving: [],
    waits_for,
  });

  it('is null while the change is pending', () => {
    expect(changeResult(change, seen('n1 n2 n3', 'requested by an operator: n4 to catch up'))).toBeNull();
  });

  it('reflects the members even if an automatic change has started', () => {
    expect(changeResult(change, seen('n2 n3 n4'))).toBe('done');
    expect(changeResult(change, seen('n2 n3 n4', 'n2 is drained: n5 to catch up'))).toBe('done');
    expect(changeResult(change, seen('n1 n2 n3'))).toBe('not applied: members are n1, n2, n3');
  });
});
