/** The command that records a completed backup for monitoring. */
import { defineCommand, field } from './define.js';

/** Keeps the newest backup. A time in the future is capped, because it would hide the failures of later ones. */
export const recordBackup = defineCommand(
  'record_backup',
  { createdMs: field.count, keys: field.count, bytes: field.count },
  (state, { createdMs: reportedMs, keys, bytes }, { timestampMs }) => {
    const createdMs = Math.min(reportedMs, timestampMs);
    if (createdMs >= (state.lastBackup?.createdMs ?? 0)) state.putLastBackup({ createdMs, keys, bytes });
    return { kind: 'ok' };
  },
);
