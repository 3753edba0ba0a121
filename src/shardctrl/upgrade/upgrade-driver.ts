/** Completes an upgrade on the controller leader: activates the target level once every shard has logged it. */

import { type DriverOptions, IGNORE_STALLS, LeaderScope } from '../leader-scope.ts';
import { activeLevel, targetLevel } from '../model/feature-level.ts';
import type { ShardMap } from '../model/shard-map.ts';

/** Starts the driver and returns a function that stops it. */
export function startUpgradeDriver(options: DriverOptions): () => void {
  const scope = new LeaderScope(options);
  scope.runOnChange('upgrade finalization', () => {
    const map = scope.controller.state().map();
    return map === null || activeLevel(map) === targetLevel(map) ? null : activate(scope, map);
  });
  return () => scope.end();
}

/** The list of shards is stable, because no plan starts before the level is active. */
async function activate(scope: LeaderScope, map: ShardMap): Promise<void> {
  const level = targetLevel(map);
  for (const { id } of map.shards) {
    await scope.retry(IGNORE_STALLS, (timeoutMs) => scope.shards.ready(id, timeoutMs, level));
  }
  await scope.propose({ kind: 'activate_level', level });
  scope.event('info', 'upgrade finalized', { feature_level: level });
}
