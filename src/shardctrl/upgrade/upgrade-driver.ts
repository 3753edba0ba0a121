/** Completes an upgrade on the controller leader: activates the target level once every shard has logged it. */

import { type DriverOptions, IGNORE_STALLS, LeaderScope } from '../leader-scope.js';
import { activeLevel, targetLevel } from '../model/feature-level.js';
import type { ShardMap } from '../model/shard-map.js';

/** Starts the driver and returns a function that stops it. */
export function startUpgradeDriver(options: DriverOptions): () => void {
  const scope = new LeaderScope(options);
  let running = false;
  const wake = scope.reconcileOnChange(() => {
    const map = scope.controller.state().map();
    if (running || map === null || activeLevel(map) === targetLevel(map)) return;
    running = true;
    void scope.supervise('upgrade finalization', activate(scope, map)).then(() => {
      running = false;
      wake();
    });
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
