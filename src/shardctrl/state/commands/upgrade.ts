/** Commands that finalize an upgrade. See docs/design/upgrades.md. */

import * as z from 'zod';
import { LEVEL_5, targetLevel } from '../../model/feature-level.ts';
import { earlierLayouts } from '../../planner/undo/earlier-layouts.ts';
import { defineCommand, field } from './define.ts';

/** Instructs the shards to log a level. `incarnations` are the nodes that have made it their minimum level. */
export const raiseLevel = defineCommand(
  'raise_level',
  { level: field.level, incarnations: z.array(field.name).readonly() },
  (state, { level, incarnations }) => {
    const map = state.requireMap();
    if (level <= targetLevel(map)) return { kind: 'ok' };
    const joined = map.nodes.find(({ incarnation }) => !incarnations.includes(incarnation));
    if (joined !== undefined) return { kind: 'upgrade_blocked', detail: `${joined.id} joined during finalization` };
    const plan = state.runningPlan();
    if (plan !== null) return { kind: 'upgrade_blocked', detail: `plan ${plan.id} is not finished` };
    state.changeMap({ kind: 'level', level: state.level, targetLevel: level });
    return { kind: 'ok' };
  },
);

/** Enables the features of a level that every shard has logged. */
export const activateLevel = defineCommand('activate_level', { level: field.level }, (state, { level }) => {
  const target = targetLevel(state.map);
  if (level <= state.level || level > target) return { kind: 'nothing', detail: `level ${level} is not pending` };
  // From level 5 on, an undo restores a saved layout, which the earlier plans lack. No plan runs during finalization.
  if (state.level < LEVEL_5 && level >= LEVEL_5) {
    for (const [plan, layout] of earlierLayouts(state.currentLayout(), state.plans()))
      state.putLayoutBefore(plan, layout);
  }
  state.changeMap({ kind: 'level', level, targetLevel: target });
  return { kind: 'ok' };
});
