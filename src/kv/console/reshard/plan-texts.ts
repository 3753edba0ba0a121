/** Says what a plan will do, and how much of it is done. */
import { changesWeights, replicaEffects } from '../../api/admin/plan-effects.ts';
import type { PlanView } from '../../client/index.ts';
import { plural } from '../lib/format.ts';
import { movedSlots, type Owners } from './slot-layout.ts';

/** Example: `The plan moves 8,192 slots and retires 1 shard.` The plan must change something. */
export function effectsText(plan: PlanView): string {
  const slots = plan.moves.reduce((total, move) => total + move.slot_count, 0);
  const [created, retired] = [plan.new_shards?.length ?? 0, plan.retired_shards?.length ?? 0];
  const effects = [
    created > 0 && `creates ${plural(created, 'shard')}`,
    slots > 0 && `moves ${plural(slots, 'slot')}`,
    ...replicaEffects(plan),
    retired > 0 && `retires ${plural(retired, 'shard')}`,
    changesWeights(plan) && 'changes the weights of shards',
  ];
  return `The plan ${new Intl.ListFormat('en').format(effects.filter((effect) => effect !== false))}.`;
}

interface Progress {
  readonly label: string;
  readonly done: number;
  readonly total: number;
  /** Follows the number `done`. */
  readonly text: string;
}

/** Counts the slots and the changes of replicas, as far as the plan has any. */
export function progressOf({ moves, replica_changes: changes = [], ended }: PlanView, owners: Owners): Progress[] {
  const slots = moves.reduce((total, move) => total + move.slot_count, 0);
  const moved = moves.reduce((total, move) => total + movedSlots(move, owners), 0);
  const count = (phase: string) => changes.filter((change) => change.phase === phase).length;
  const shards = [
    `of ${plural(changes.length, 'shard')} changed`,
    ended !== undefined && count('changing') > 0 && `${count('changing')} still changing`,
    count('unknown') > 0 && `${count('unknown')} with an unknown outcome`,
  ];
  return [
    { label: 'Slots moved', done: moved, total: slots, text: `of ${plural(slots, 'slot')} moved` },
    { label: 'Shards changed', done: count('done'), total: changes.length, text: shards.filter(Boolean).join(', ') },
  ].filter(({ total }) => total > 0);
}
