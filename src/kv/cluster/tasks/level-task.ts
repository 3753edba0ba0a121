/** Raises a shard to the cluster's feature level, when the shard is new or an upgrade is being finalized. */
import { targetLevel } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { MaintenanceTask } from './shard-maintenance.ts';

export const levelTask = (maps: ShardMapCache): MaintenanceTask => ({
  isDue: ({ machine }) => machine.level < targetLevel(maps.map),
  async run(shard) {
    await shard.propose({ kind: 'set_level', level: targetLevel(maps.map) });
  },
});
