/** The command that records a completed backup for monitoring. */
import { FIRST_LEVEL, LEVEL_2 } from '../../model/feature-level.js';
import { defineCommand, field } from './define.js';

/** The Unix times of two leaders may differ by this much. */
const CLOCK_ERROR_MS = 2_000;
/** A full backup this long after the newest restore point shows that continuous backup was given up on purpose. */
const POINT_KEPT_MS = 86_400_000;

/** Keeps the newest backup. A time in the future is capped, because it would hide the failures of later ones. */
export const recordBackup = defineCommand(
  'record_backup',
  { createdMs: field.count, keys: field.count, bytes: field.count, intervalMs: field.count.optional() },
  (state, { createdMs: reportedMs, keys, bytes, intervalMs }, { unixMs }) => {
    const createdMs = Math.min(reportedMs, unixMs);
    const lastMs = state.lastBackup?.createdMs ?? 0;
    const point = intervalMs === undefined ? state.lastBackup?.point : { createdMs, intervalMs };
    const kept = point && createdMs - point.createdMs < POINT_KEPT_MS && { point };
    // A date in the future stems from clocks that have since been corrected, and would hide all later backups.
    if (createdMs >= lastMs || lastMs > unixMs + CLOCK_ERROR_MS)
      state.putLastBackup({ createdMs, keys, bytes, ...kept });
    return { kind: 'ok' };
  },
  { level: ({ intervalMs }) => (intervalMs === undefined ? FIRST_LEVEL : LEVEL_2) },
);
