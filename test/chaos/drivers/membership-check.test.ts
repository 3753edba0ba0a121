/** Tests the final membership check. */
import { describe, expect, it } from 'vitest';
import { checkMembership, mergeReports } from '../../../src/kv/chaos/drivers/membership-check.ts';
import { viewOf } from './view-fixtures.ts';

const problems = (view: ReturnType<typeof viewOf>, { removed = [] as string[] } = {}) =>
  checkMembership(view, { replicas: 3, removed: new Set(removed) });
const NONE = { violations: [], unrepaired: [] };

describe('membership check', () => {
  it('reports wrong group sizes', () => {
    expect(problems(viewOf('n2 n3 n4', { s1: 'n2 n3 n4' }), { removed: ['n1'] })).toEqual(NONE);
    expect(problems(viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3 n4' }, 'n1 n2 n3'))).toEqual(NONE);
    expect(problems(viewOf('n1 n2 n3', { s1: 'n1 n2' }))).toMatchObject({ unrepaired: ['s1 has 2 members of 3'] });
    expect(problems(viewOf('n1 n2 n3 n4 n5', {}, 'n1 n2 n3'))).toMatchObject({
      unrepaired: ['the controller has 3 members instead of 5'],
    });
  });

  it('reports removed and unknown members', () => {
    const view = viewOf('n2 n3 n4', { s1: 'n1? n2 n3' }, 'n1 n3 n4');
    expect(problems(view, { removed: ['n1'] }).violations).toEqual([
      'n1 was removed but is still a member of the controller',
      'n1 was removed but is still a member of s1',
    ]);
    expect(problems(view).unrepaired).toContain('n1 is a member of s1 but not of the cluster');
  });

  it('reports inactive members', () => {
    expect(problems(viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3 n4+' }, 'n1 n2 n3')).unrepaired).toEqual([
      'n4 is not active in s1 (learner, ok)',
    ]);
    expect(problems(viewOf('n1 n2 n3', { s1: 'n1 n2! n3?' })).unrepaired).toEqual([
      'n2 is not active in s1 (follower, damaged)',
      'n3 is not active in s1 (unknown, down)',
    ]);
  });

  it('merges identical reports from several nodes', () => {
    const unrepaired = ['s1 has 2 members of 3'];
    expect(
      mergeReports([
        { by: 'n1', ...NONE, unrepaired },
        { by: 'n2', ...NONE, unrepaired },
        { by: 'n3', ...NONE },
      ]),
    ).toEqual({ ...NONE, unrepaired: ['s1 has 2 members of 3 (by n1, n2)'] });
  });
});
