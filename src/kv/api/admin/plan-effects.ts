/** Tells what a previewed plan would change, in the same way for the CLI and the console. */
import type { PlanView } from './plans.ts';

/** True if starting the plan would leave the cluster as it is. That need not be the layout that was asked for. */
export const changesNothing = (plan: PlanView): boolean =>
  plan.moves.length === 0 &&
  !plan.replica_changes?.length &&
  !plan.new_shards?.length &&
  !plan.retired_shards?.length &&
  !changesWeights(plan);

export const changesWeights = ({ balance = [] }: PlanView): boolean =>
  balance.some(({ weight, weight_before = weight }) => weight !== weight_before);

/** The controller stores this warning in its plans, so its wording is fixed. */
const NOTHING_TO_UNDO = /^the shards already have the layout/;

/** True if the plan changes nothing, and has no warning about something that it cannot do. */
export const isAlreadyReached = (plan: PlanView): boolean =>
  changesNothing(plan) && (plan.warnings ?? []).every((warning) => NOTHING_TO_UNDO.test(warning));

/** Returns one phrase for each kind of change, such as `changes the replicas of 3 shards from 3 to 2`. */
export function replicaEffects({ replica_changes: changes = [] }: PlanView): string[] {
  const kinds = changes.map(({ before, after }) =>
    before.length === after.length
      ? `to other ${after.every((node) => before.includes(node)) ? 'workers' : 'nodes'}`
      : `from ${before.length} to ${after.length}`,
  );
  return [...new Set(kinds)].map((kind) => {
    const count = kinds.filter((each) => each === kind).length;
    return `changes the replicas of ${count} ${count === 1 ? 'shard' : 'shards'} ${kind}`;
  });
}
