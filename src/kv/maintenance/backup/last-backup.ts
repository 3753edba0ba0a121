/** Reads the record of the newest completed backup from the local controller replica. */

import type { ReplicaHost } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import { type BackupCorruption, type LastRestorePoint, overdueAfterMs } from '../../api/admin/backup.ts';
import type { LastBackupView } from '../../api/index.ts';
import { controllerMachineOf } from '../../cluster/map/controller-service.ts';

/** Returns null if there has been no backup, and undefined on a node without a controller replica. */
export function lastBackupOf(host: ReplicaHost): LastBackupView | null | undefined {
  const replica = host.get(CONTROLLER_GROUP);
  const last = replica && controllerMachineOf(replica).lastBackup();
  if (last?.createdMs === 0) return null;
  return last && { created: new Date(last.createdMs).toISOString(), keys: last.keys, bytes: last.bytes };
}

/** Returns undefined without a continuous backup, and on a node without a controller replica. */
export function lastPointOf(host: ReplicaHost, unixMs: number): LastRestorePoint | undefined {
  const replica = host.get(CONTROLLER_GROUP);
  const point = replica && controllerMachineOf(replica).lastBackup()?.point;
  if (point === undefined) return undefined;
  const { createdMs, intervalMs } = point;
  const ageMs = Math.max(0, Math.round(unixMs - createdMs));
  const overdue = ageMs > overdueAfterMs(intervalMs);
  return { created: new Date(createdMs).toISOString(), age_ms: ageMs, interval_ms: intervalMs, overdue };
}

/** Returns undefined if no restore point was ever found corrupt, and on a node without a controller replica. */
export function backupCorruptionOf(host: ReplicaHost): BackupCorruption | undefined {
  const replica = host.get(CONTROLLER_GROUP);
  const corruption = replica && controllerMachineOf(replica).lastBackup()?.corruption;
  return corruption && { found: new Date(corruption.foundMs).toISOString(), healed: corruption.isHealed };
}
