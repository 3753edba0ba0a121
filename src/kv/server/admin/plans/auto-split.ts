/** Prepares an automatic split with the same checks as an operator's reshard. */
import { mapDuringReshard, nodeIdsOf, type ReshardSpec, shortageWithout } from '../../../../shardctrl/index.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import type { AdminContext } from '../admin-context.ts';
import { draftWithinCapacity, prepareReshard } from './dry-run.ts';

const TIMEOUT_MS = 5_000;

/** Returns the complete request, or the reason why the shard cannot be split. It never falls back to copying. */
export async function prepareAutoSplit(context: AdminContext, spec: ReshardSpec): Promise<ReshardSpec | string> {
  const request = { method: 'auto', dry_run: false } as const;
  const prepared = await prepareReshard(context, spec, request, new Deadline(context.clock, TIMEOUT_MS));
  if (!prepared.ok) return prepared.error.detail;
  const { map, healthy, capacity, unsplittable } = prepared.value;
  if (unsplittable[0] !== undefined) return unsplittable[0][1];
  const result = draftWithinCapacity(prepared.value);
  if (!result.ok) return result.missing;
  // An automatic split must not use up the replica capacity for draining or rebuilding a node. Disks do not count here:
  // a split gives its space back, and smaller shards are easier to place.
  const after = {
    map: mapDuringReshard(map, result.draft, null),
    healthy,
    capacity: { ...capacity, disks: new Map() },
  };
  for (const id of nodeIdsOf(map.nodes)) {
    const missing = shortageWithout(after, id);
    if (missing !== null) return `if ${id} were drained or lost, ${missing}`;
  }
  return result.draft.moves.some(({ split }) => split) ? prepared.value.spec : 'its nodes cannot take a checkpoint';
}
