/** Handles the routes that take a backup. */
import { DecodeError } from '../../../raft/byte-reader.ts';
import { type ControllerCommand, isRestoring, parseShardName } from '../../../shardctrl/index.ts';
import { LOOKUP_KEYS } from '../../api/admin/backup.ts';
import { splitRecords } from '../../api/format/backup-page.ts';
import { checkKeyLength } from '../../api/format/page-codec.ts';
import type { backupRoutes, Handlers } from '../../api/index.ts';
import { type Failure, fail, ok } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, noMap, propose } from './admin-context.ts';

export function backupHandlers(context: AdminContext): Handlers<typeof backupRoutes> {
  const { maps, backups } = context;

  const checkAvailable = (): Failure | null => (maps.map === null ? noMap(context) : null);

  function broadcast(kind: 'renew' | 'release', id: string) {
    backups.broadcast(kind, id);
    return ok({ id });
  }

  async function record<T>(command: ControllerCommand, timeoutMs: number, response: T) {
    const applied = await propose(context, command, timeoutMs, '/v1/cluster', 'ok');
    return applied.ok ? ok(response) : applied;
  }

  return {
    async startBackup({ max_pause_ms: maxPauseMs, point }, timeoutMs, _principal, isCancelled) {
      if (isRestoring(maps.map)) return fail('unavailable', 'cannot start the backup: a restore is in progress');
      return checkAvailable() ?? backups.cut(maxPauseMs, timeoutMs, isCancelled, point === 'idle');
    },

    renewBackup: async ({ id }) => checkAvailable() ?? broadcast('renew', id),
    releaseBackup: async ({ id }) => checkAvailable() ?? broadcast('release', id),

    async backupPage({ id, node, shard, cursor, only }, timeoutMs) {
      const at = { id, shard: parseShardName(shard)!, cursor: Buffer.from(cursor, 'base64url'), ...(only && { only }) };
      return checkAvailable() ?? backups.page(node, { kind: 'page', ...at }, timeoutMs);
    },

    async backupLookup({ id, node, shard, upload }, timeoutMs) {
      const at = { kind: 'lookup', id, shard: parseShardName(shard)!, keys: [] as Buffer[] } as const;
      try {
        for (const key of splitRecords(upload)) {
          checkKeyLength(key.length);
          if (at.keys.push(key) === LOOKUP_KEYS) break;
        }
      } catch (error) {
        if (error instanceof DecodeError) return fail('invalid_body', `the body ${error.message}`);
        throw error;
      }
      return checkAvailable() ?? backups.page(node, at, timeoutMs);
    },

    async backupChanges({ shard, after, through, prefix }, timeoutMs, _principal, isCancelled) {
      if (through <= after) return fail('invalid_argument', 'through: must be greater than after');
      const id = parseShardName(shard)!;
      if (maps.shard(id) === undefined && !maps.retired.includes(id))
        return checkAvailable() ?? fail('not_found', `there is no shard ${shard}`);
      const deadline = new Deadline(context.clock, timeoutMs, isCancelled);
      return (
        checkAvailable() ?? backups.changes(id, { after, through, prefix: Buffer.from(prefix, 'base64url') }, deadline)
      );
    },

    async recordBackup({ created, keys, bytes, interval_ms: intervalMs }, timeoutMs) {
      const command = { kind: 'record_backup', createdMs: Math.max(0, Date.parse(created)), keys, bytes } as const;
      return record({ ...command, ...(intervalMs && { intervalMs }) }, timeoutMs, { created, keys, bytes });
    },

    async recordBackupCorruption({ restorable }, timeoutMs) {
      const restorableMs = restorable === null ? 0 : Math.max(0, Date.parse(restorable));
      return record({ kind: 'record_backup_corruption', restorableMs }, timeoutMs, { restorable });
    },

    recordBackupReceipt: ({ id, order, check }, timeoutMs) =>
      record({ kind: 'record_backup_receipt', id, order, check }, timeoutMs, { id, order }),
  };
}
