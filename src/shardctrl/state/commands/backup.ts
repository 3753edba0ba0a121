/** The commands that record completed backups, their corruption, and the receipts of their targets. */
import * as z from 'zod';
import { FIRST_LEVEL, LEVEL_2, LEVEL_3 } from '../../model/feature-level.ts';
import type { LastBackup } from '../../model/last-backup.ts';
import { defineCommand, field } from './define.ts';

/** The Unix times of two leaders may differ by this much. */
const CLOCK_ERROR_MS = 2_000;
/** A full backup this long after the newest restore point shows that continuous backup was given up on purpose. */
const POINT_KEPT_MS = 86_400_000;
const MAX_RECEIPTS = 64;
const NO_BACKUP: LastBackup = { createdMs: 0, keys: 0, bytes: 0 };

/** Keeps the newest backup. A time in the future is capped, because it would hide the failures of later ones. */
export const recordBackup = defineCommand(
  'record_backup',
  { createdMs: field.count, keys: field.count, bytes: field.count, intervalMs: field.count.optional() },
  (state, { createdMs: reportedMs, keys, bytes, intervalMs }, { unixMs }) => {
    const createdMs = Math.min(reportedMs, unixMs);
    const { createdMs: lastMs, point: lastPoint, corruption, receipts } = state.lastBackup ?? NO_BACKUP;
    const point = intervalMs === undefined ? lastPoint : { createdMs, intervalMs };
    const kept = point && createdMs - point.createdMs < POINT_KEPT_MS && { point };
    const heals = intervalMs !== undefined || createdMs - (corruption?.foundMs ?? 0) >= POINT_KEPT_MS;
    const healed = corruption && { corruption: { ...corruption, isHealed: corruption.isHealed || heals } };
    // A date in the future stems from clocks that have since been corrected, and would hide all later backups.
    if (createdMs >= lastMs || lastMs > unixMs + CLOCK_ERROR_MS)
      state.putLastBackup({ createdMs, keys, bytes, ...kept, ...healed, ...(receipts && { receipts }) });
    return { kind: 'ok' };
  },
  { level: ({ intervalMs }) => (intervalMs === undefined ? FIRST_LEVEL : LEVEL_2) },
);

/** Withdraws the restore points after the Unix time `restorableMs`, or with 0 all of them. The next point heals it. */
export const recordBackupCorruption = defineCommand(
  'record_backup_corruption',
  { restorableMs: field.count },
  (state, { restorableMs }, { unixMs }) => {
    const { point, ...last } = state.lastBackup ?? NO_BACKUP;
    const createdMs = Math.min(restorableMs, point?.createdMs ?? 0);
    state.putLastBackup({
      ...last,
      ...(last.createdMs === point?.createdMs && { createdMs }),
      ...(point && createdMs > 0 && { point: { ...point, createdMs } }),
      corruption: { foundMs: unixMs, isHealed: false },
    });
    return { kind: 'ok' };
  },
  { level: LEVEL_3 },
);

/**
 * Stores a receipt, or with `check` only tests that it was stored. A restore point names its receipt, which an older
 * copy of this cluster lacks. See "Ownership" in docs/design/backup.md.
 */
export const recordBackupReceipt = defineCommand(
  'record_backup_receipt',
  { id: field.name, order: field.count, check: z.boolean() },
  (state, { id, order, check }) => {
    const last = state.lastBackup ?? NO_BACKUP;
    const { receipts = [] } = last;
    if (receipts.some((receipt) => receipt.id === id && receipt.order >= order)) return { kind: 'ok' };
    if (check) return { kind: 'nothing', detail: 'this cluster has not stored the receipt' };
    const others = receipts.filter((receipt) => receipt.id !== id);
    state.putLastBackup({ ...last, receipts: [...others, { id, order }].slice(-MAX_RECEIPTS) });
    return { kind: 'ok' };
  },
  { level: LEVEL_3 },
);
