/** Copies the list of read-only prefixes from the shard map into each shard's log. See docs/design/mirror.md. */
import { isDeepStrictEqual } from 'node:util';
import { LEVEL_6 } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { MaintenanceTask } from './shard-maintenance.ts';

export const readOnlyTask = (maps: ShardMapCache): MaintenanceTask => ({
  isDue({ machine: { level, readOnly: logged } }) {
    if (level < LEVEL_6 || maps.epoch <= logged.epoch) return false;
    // A forced recovery can set the controller back to an older list, so the epochs alone do not show every difference.
    return maps.readOnly.epoch > logged.epoch || !isDeepStrictEqual(maps.readOnly.prefixes, logged.prefixes);
  },
  async run(shard) {
    await shard.propose({ kind: 'set_read_only', list: { ...maps.readOnly, epoch: maps.epoch } });
  },
});
