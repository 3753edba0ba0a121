/** The command that records a completed backup for monitoring. */
import { defineCommand, field } from './define.js';

/** Keeps the newest backup. A time in the future is capped, because it would hide the failures of later ones. */
export const recordBackup = defineCommand(
  'record_backup',
  { created_ms: field.count, keys: field.count, bytes: field.count },
  (state, { created_ms: reportedMs, keys, bytes }, { stampMs }) => {
    const createdMs = Math.min(reportedMs, stampMs);
    if (createdMs >= (state.lastBackup?.created_ms ?? 0)) state.putLastBackup({ created_ms: createdMs, keys, bytes });
    return { kind: 'ok' };
  },
  { level: 1 },
);
