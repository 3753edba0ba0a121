/** Makes each shard of a new cluster claim its slots from the first map. Later shards get theirs by migration. */
import type { GroupId } from '../../../raft/index.ts';
import { intersectSlots, isRecovering, type SlotRanges, SlotState } from '../../../shardctrl/index.ts';
import type { ControllerClient } from '../map/controller-client.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { LedShard, MaintenanceTask } from './shard-maintenance.ts';

const FIRST_EPOCH = 1;
const MAP_TIMEOUT_MS = 1_000;

export function initialSlotsTask(maps: ShardMapCache, controller: ControllerClient): MaintenanceTask {
  /** The slots that each shard has yet to claim. No entry means not yet known. */
  const unclaimed = new Map<GroupId, SlotRanges>();

  /** Returns null if the slots cannot be determined yet. */
  async function fetchInitialSlots({ id, machine }: LedShard): Promise<SlotRanges | null> {
    const entry = maps.shard(id);
    if (entry === undefined) return null;
    // If the shard has all slots that the current map gives it, nothing is left to claim. Checking that first saves a
    // controller request per shard on every start.
    if (intersectSlots(entry.slots, machine.slotsInState(SlotState.None)).length === 0) return [];
    const first = await controller.map(FIRST_EPOCH, MAP_TIMEOUT_MS);
    if (first === null || first === 'missing') return null;
    // A leftover replica of a retired shard must never serve its original slots again.
    if (first.retired.includes(id)) return [];
    return first.map.shards.find((shard) => shard.id === id)?.slots ?? [];
  }

  return {
    isDue: ({ id }) => unclaimed.get(id)?.length !== 0 && !isRecovering(maps.map),
    async run(shard) {
      const { id, machine } = shard;
      const slots = unclaimed.get(id) ?? (await fetchInitialSlots(shard));
      // Wait for `levelTask`: once the shard serves slots, it must accept every command of the active feature level.
      if (slots === null || machine.level < maps.level) return;
      const slot = slots[0]?.[0];
      const neverOwned =
        slot !== undefined && machine.stateOf(slot) === SlotState.None && machine.highestMoveOf(slot) === 0;
      unclaimed.set(id, neverOwned ? slots : []);
      if (neverOwned) await shard.propose({ kind: 'init', slots });
    },
  };
}
