/** Handles the routes that take a backup. */
import { isRestoring, parseShardName } from '../../../shardctrl/index.js';
import type { backupRoutes, Handlers } from '../../api/index.js';
import { type Failure, fail, ok } from '../../api/result.js';
import { type AdminContext, noMap, propose, rejectedCommand } from './admin-context.js';

export function backupHandlers(context: AdminContext): Handlers<typeof backupRoutes> {
  const { maps, backups } = context;

  function checkAvailable(): Failure | null {
    return maps.map === null ? noMap(context) : null;
  }

  function broadcast(kind: 'renew' | 'release', id: string) {
    backups.broadcast(kind, id);
    return ok({ id });
  }

  return {
    async startBackup({ max_pause_ms: maxPauseMs }, timeoutMs, _principal, isCancelled) {
      if (isRestoring(maps.map)) return fail('unavailable', 'cannot start the backup: a restore is in progress');
      return checkAvailable() ?? backups.cut(maxPauseMs, timeoutMs, isCancelled);
    },

    renewBackup: async ({ id }) => checkAvailable() ?? broadcast('renew', id),
    releaseBackup: async ({ id }) => checkAvailable() ?? broadcast('release', id),

    async backupPage({ id, node, shard, cursor }, timeoutMs) {
      if (maps.map?.nodes.every((each) => each.id !== node)) return fail('not_found', `there is no node ${node}`);
      const at = { id, shard: parseShardName(shard)!, cursor: Buffer.from(cursor, 'base64url') };
      return checkAvailable() ?? backups.page(node, at, timeoutMs);
    },

    async recordBackup({ created, keys, bytes }, timeoutMs) {
      const command = { kind: 'record_backup', createdMs: Math.max(0, Date.parse(created)), keys, bytes } as const;
      const applied = await propose(context, command, timeoutMs, '/v1/cluster');
      if (!applied.ok) return applied;
      const { result } = applied.value;
      return result.kind === 'ok' ? ok({ created, keys, bytes }) : rejectedCommand(context, result);
    },
  };
}
