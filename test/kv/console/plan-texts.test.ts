/** What the console says of a plan. */
import { expect, it } from 'vitest';
import type { PlanView } from '../../../src/kv/client/index.ts';
import { effectsText, progressOf } from '../../../src/kv/console/reshard/plan-texts.ts';

const change = (phase: string, after = ['n1', 'n2', 'n3', 'n4']) => ({ before: ['n1', 'n2', 'n3'], after, phase });
const MOVE = { slots: '0-8191', slot_count: 8_192, phase: 'done' };
const planOf = (fields: object) => ({ moves: [], ...fields }) as unknown as PlanView;

it('names each kind of change', () => {
  const changes = [change('planned'), change('planned'), change('planned', ['n4', 'n5', 'n6'])];
  expect(effectsText(planOf({ moves: [MOVE], replica_changes: changes }))).toBe(
    'The plan moves 8,192 slots, changes the replicas of 2 shards from 3 to 4, and changes the replicas of 1 shard to other nodes.',
  );
  expect(effectsText(planOf({ balance: [{ weight: 2, weight_before: 1 }] }))).toContain('changes the weights');
});

it('counts replicas beside slots, and the changes that outlast the plan', () => {
  const plan = planOf({
    ended: 'then',
    moves: [MOVE],
    replica_changes: ['done', 'changing', 'cancelled'].map((phase) => change(phase)),
  });
  expect(progressOf(plan, []).map(({ done, text }) => `${done} ${text}`)).toEqual([
    '8192 of 8,192 slots moved',
    '1 of 3 shards changed, 1 still changing',
  ]);
});
