/** The command that begins and ends the recovery from a lost majority. See docs/design/recovery.md. */

import * as z from 'zod';
import { shardMapSchema } from '../../model/map-schema.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, field } from './define.ts';

/** A multiple of `FULL_MAP_EVERY`, and far more epochs than a replica can have missed. */
const EPOCH_GAP = 1_000_000;

/**
 * Replaces the shard map and abandons all work in flight. `map.epoch` is that of the map from which it was derived.
 * `force` is the `begin` of a controller that has lost its majority, whose state may be outdated or empty.
 */
export const recover = defineCommand(
  'recover',
  {
    step: z.enum(['force', 'begin', 'end']),
    generation: field.count,
    map: shardMapSchema,
    retired: z.array(field.shard).readonly(),
  },
  (state, { step, generation, map, retired }, { index, timestampMs }) => {
    if (step !== 'force' && map.epoch !== state.map?.epoch) {
      return { kind: 'nothing', detail: 'the shard map changed concurrently' };
    }
    if (state.map === null) state.initialise({ ...map, epoch: 1 }, timestampMs);
    abandonWork(state, timestampMs);
    const seen = Math.max(map.epoch, state.requireMap().epoch);
    const epoch = step === 'force' ? (Math.round(seen / EPOCH_GAP) + 1) * EPOCH_GAP : seen + 1;
    if (step === 'force') state.pruneAllEpochs(epoch);
    const recovery = { generation, fence: step === 'end' ? null : index };
    state.changeMap({ kind: 'recovered', map: { ...map, epoch, recovery } });
    for (const { id } of map.shards) state.dropTombstone(id);
    for (const shard of retired) {
      if (!state.tombstones.has(shard)) state.putTombstone({ shard, members: [], epoch, retiredMs: timestampMs });
    }
    return { kind: 'ok' };
  },
);

function abandonWork(state: ControllerState, timestampMs: number): void {
  for (const move of [...state.batches.keys()]) state.dropBatch(move);
  state.dropAllChanges();
  const plan = state.runningPlan();
  if (plan === null) return;
  const reason = 'ended by the recovery from a lost majority';
  state.putPlan({ ...plan, status: 'failed', reason, ending: null, endedMs: timestampMs });
}
