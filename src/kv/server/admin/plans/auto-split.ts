/** Prepares an automatic split with the same checks as an operator's reshard. */
import { mapDuringReshard, type ReshardSpec } from '../../../../shardctrl/index.js';
import { Deadline } from '../../../cluster/rpc/deadline.js';
import type { AdminContext } from '../admin-context.js';
import { draftWithinCapacity, prepareReshard } from './dry-run.js';

const TIMEOUT_MS = 5_000;

/** Returns the complete request, or the reason why the shard cannot be split. It never falls back to copying. */
export async function prepareAutoSplit(context: AdminContext, spec: ReshardSpec): Promise<ReshardSpec | string> {
  const request = { shards: spec.shards, method: 'auto', dry_run: false } as const;
  const prepared = await prepareReshard(context, spec, request, new Deadline(context.clock, TIMEOUT_MS));
  if (!prepared.ok) return prepared.error.detail;
  const result = draftWithinCapacity(context, prepared.value);
  if (!result.ok) return result.missing;
  // An automatic split must not use up the capacity for draining or rebuilding a node.
  const after = mapDuringReshard(prepared.value.map, result.draft, spec.replicas);
  for (const { id } of after.nodes) {
    const missing = context.capacity.checkChange(after, { ...after, draining: [...after.draining, id] });
    if (missing !== null) return `if ${id} were drained or lost, ${missing}`;
  }
  if (result.draft.moves.some(({ split }) => split)) return prepared.value.spec;
  const [, reason] = prepared.value.unsplittable[0] ?? [];
  return reason ?? 'its nodes lack the disk space or capacity for a checkpoint';
}
