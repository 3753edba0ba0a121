/** The layout that the controller saves at the start of each plan, and that an undo restores. It is stored as it is. */

import type { GroupId } from '../../raft/index.ts';
import type { MemberChange } from './member-change.ts';
import type { ShardEntry, ShardMap } from './shard-map.ts';
import type { ShareBy } from './slot-stats.ts';

export type SavedShard = Pick<ShardEntry, 'id' | 'slots' | 'weight' | 'replicas'>;

/** It names no nodes, so it can be restored after nodes have come and gone. */
export interface SavedLayout {
  readonly by: ShareBy;
  /** Ascending by id. */
  readonly shards: readonly SavedShard[];
}

/** A membership change can outlast the cancelled plan that started it. Its shard counts with the size that it will have. */
export const layoutToSave = (map: ShardMap, changes: ReadonlyMap<GroupId, MemberChange>, by: ShareBy): SavedLayout => ({
  by,
  shards: map.shards.map(({ id, slots, weight, replicas }) => {
    const change = changes.get(id);
    return { id, slots, weight, replicas: change?.givenUp === null ? change.replicas : replicas };
  }),
});
