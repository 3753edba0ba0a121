/** The steps from a Raft configuration to the target members. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { nextConf } from '../../../src/raft/core/membership/confchange.ts';
import { type ConfState, index, term } from '../../../src/raft/index.ts';
import { type Membership, nextMemberStep, type ShardMember } from '../../../src/shardctrl/index.ts';

const member = (replica: number): ShardMember => ({ node: `n${replica}`, replica });
const confOf = (voters: readonly number[], learners: readonly number[] = []): ConfState => {
  const list = (ids: readonly number[]) => ids.map((id) => ({ id, node: `n${id}` }));
  return { voters: list(voters), outgoing: [], learners: list(learners), learnersNext: [], autoLeave: false };
};
const membershipOf = (conf: ConfState, leader: number, settled = true): Membership => ({
  conf,
  leader,
  confIndex: index(1),
  settled,
  term: term(1),
  learners: [],
  silent: [],
});
const NOBODY = new Set<string>();

describe('nextMemberStep', () => {
  const next = (target: readonly number[], conf: ConfState, leader: number, avoid = NOBODY) =>
    nextMemberStep({ target: target.map(member) }, membershipOf(conf, leader), avoid);

  it('adds a learner, then promotes it and removes the old voter in one change', () => {
    expect(next([1, 2, 9], confOf([1, 2, 3]), 1)).toMatchObject({
      change: { steps: [{ op: 'add_learner', member: { id: 9, node: 'n9' } }] },
    });
    expect(next([1, 2, 9], confOf([1, 2, 3], [9]), 1)).toMatchObject({
      change: {
        steps: [
          { op: 'add_voter', member: { id: 9, node: 'n9' } },
          { op: 'remove', id: 3 },
        ],
      },
    });
    expect(next([1, 2, 9], confOf([1, 2, 9]), 1)).toEqual({ kind: 'done' });
  });

  it('transfers leadership away from a leader that is being removed', () => {
    expect(next([1, 2, 9], confOf([1, 2, 3], [9]), 3)).toEqual({ kind: 'transfer', to: 'n1' });
    expect(next([1, 2, 9], confOf([1, 2, 3], [9]), 3, new Set(['n1']))).toEqual({ kind: 'transfer', to: 'n2' });
    // A transfer after the learner was added would abort its snapshot.
    expect(next([1, 2, 9], confOf([1, 2, 3]), 3)).toEqual({ kind: 'transfer', to: 'n1' });
    // With no possible successor, the leader is removed anyway.
    expect(next([8, 9], confOf([3], [8, 9]), 3)).toMatchObject({ kind: 'change' });
  });

  it('waits during joint consensus', () => {
    expect(next([1, 2], { ...confOf([1, 2]), outgoing: confOf([1, 2, 3]).voters }, 1)).toEqual({ kind: 'wait' });
  });

  it('is not done until the configuration has settled', () => {
    const stepFor = (voters: readonly number[], settled: boolean) =>
      nextMemberStep(
        { target: [1, 2, 3].map(member), abandoned: [1, 2, 9].map(member) },
        membershipOf(confOf(voters), 1, settled),
        NOBODY,
      );
    expect([stepFor([1, 2, 3], false), stepFor([1, 2, 3], true)]).toEqual([{ kind: 'wait' }, { kind: 'done' }]);
    expect([stepFor([1, 2, 9], false), stepFor([1, 2, 9], true)]).toEqual([{ kind: 'wait' }, { kind: 'taken' }]);
    // Further steps need not wait.
    expect(stepFor([1, 2], false)).toMatchObject({ kind: 'change' });
  });

  it('keeps an aborted change that was already applied, and rolls back any other', () => {
    const aborted = { target: [1, 2, 3].map(member), abandoned: [1, 2, 9].map(member) };
    const stepFor = (conf: ConfState) => nextMemberStep(aborted, membershipOf(conf, 1), NOBODY);
    expect(stepFor(confOf([1, 2, 9]))).toEqual({ kind: 'taken' });
    expect(stepFor(confOf([1, 2, 3]))).toEqual({ kind: 'done' });
    expect(stepFor(confOf([1, 2, 3], [9]))).toMatchObject({ change: { steps: [{ op: 'remove', id: 9 }] } });
    expect(stepFor({ ...confOf([1, 2, 9]), outgoing: confOf([1, 2, 3]).voters })).toEqual({ kind: 'wait' });
  });

  it('removes stray learners', () => {
    expect(next([1, 2, 3], confOf([1, 2, 3], [9]), 1)).toMatchObject({ change: { steps: [{ op: 'remove', id: 9 }] } });
  });

  it('reaches any target without dropping below the smaller voter count', async () => {
    const ids = (min: number) => fc.uniqueArray(fc.integer({ min: 1, max: 9 }), { minLength: min, maxLength: 5 });
    await fc.assert(
      fc.property(ids(1), ids(1), ids(0), (before, target, strays) => {
        const learners = strays.filter((id) => !before.includes(id));
        let conf = confOf(before, learners);
        const least = Math.min(before.length, target.length);
        let leader = before[0]!;
        for (let steps = 0; ; steps++) {
          expect(steps).toBeLessThan(40);
          const step = next(target, conf, leader);
          if (step.kind === 'done') break;
          if (step.kind === 'transfer') leader = Number(step.to.slice(1));
          const change = step.kind === 'change' ? step.change : { steps: [], transition: 'auto' as const };
          if (step.kind === 'transfer') continue;
          const result = nextConf(conf, change);
          if (!result.ok) throw new Error(result.detail);
          conf = result.conf;
          expect(conf.voters.length).toBeGreaterThanOrEqual(least);
          if (conf.outgoing.length === 0 && !conf.voters.some(({ id }) => id === leader)) leader = conf.voters[0]!.id;
        }
        expect(conf.voters.map(({ id }) => id).sort()).toEqual([...target].sort());
        expect(conf.learners).toEqual([]);
      }),
    );
  });
});
