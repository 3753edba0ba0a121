/** Commands that begin a restore and change its phase. A restore and a plan exclude each other. */
import { FIRST_LEVEL, LEVEL_4 } from '../../model/feature-level.ts';
import { REVISIONS_PER_MS } from '../../model/limits.ts';
import { isRestoring, type Restore, restoreSchema } from '../../model/restore.ts';
import { defineCommand, field } from './define.ts';

const NEXT_PHASES: Readonly<Record<Restore['phase'], readonly Restore['phase'][]>> = {
  closing: ['loading', 'aborting'],
  loading: ['opening', 'aborting'],
  opening: ['done'],
  aborting: ['aborted'],
  done: [],
  aborted: [],
};

const { shape } = restoreSchema;

/** `after` is the id of the previous restore, or 0. It keeps a late duplicate from beginning another restore. */
export const beginRestore = defineCommand(
  'begin_restore',
  {
    after: field.count,
    backup: shape.backup,
    keys: field.count,
    revision: field.count,
    createdMs: field.count,
    ancestors: shape.ancestors,
  },
  (state, { after, backup, keys, revision: saved, createdMs, ancestors }, { index, timestampMs, unixMs }) => {
    const map = state.requireMap();
    if (map.restore !== undefined && (isRestoring(map) || map.restore.id !== after)) {
      if (map.restore.backup === backup) return { kind: 'restore', restore: map.restore };
      return { kind: 'nothing', detail: `the restore of another backup (${map.restore.backup}) has begun` };
    }
    const plan = state.runningPlan();
    if (plan !== null) return { kind: 'conflict', plan: plan.id, detail: `plan ${plan.id} is not finished` };
    // Exceeds the revisions issued after the backup, including those of earlier restores of it.
    const revision = Math.max(saved + 1, Math.floor(unixMs) * REVISIONS_PER_MS);
    const initial = { phase: 'closing', loaded: false, reason: null } as const;
    const clockMs = Math.floor(timestampMs);
    // A backup from the future was taken with wrong clocks. Its keys get the TTLs that they had left at that moment.
    const shiftMs = clockMs - Math.max(Math.floor(unixMs), createdMs);
    const restore = {
      id: index,
      backup,
      keys,
      clockMs,
      shiftMs,
      revision,
      ...initial,
      ...(ancestors && { ancestors }),
    };
    state.changeMap({ kind: 'restore', restore });
    return { kind: 'restore', restore };
  },
  { level: ({ ancestors }) => (ancestors === undefined ? FIRST_LEVEL : LEVEL_4) },
);

/** Enters `phase` if it may follow the current one. Returns the restore either way. */
export const advanceRestore = defineCommand(
  'advance_restore',
  { id: field.count, phase: shape.phase, minRevision: field.count.default(0), reason: shape.reason.default(null) },
  (state, { id, phase, minRevision, reason }) => {
    const current = state.requireMap().restore;
    if (current?.id !== id) return { kind: 'nothing', detail: `restore ${id} is not the latest restore` };
    if (!NEXT_PHASES[current.phase].includes(phase)) return { kind: 'restore', restore: current };
    const restore = {
      ...current,
      phase,
      revision: Math.max(current.revision, minRevision),
      loaded: current.loaded || phase === 'loading',
      reason: reason ?? current.reason,
    };
    state.changeMap({ kind: 'restore', restore });
    return { kind: 'restore', restore };
  },
);
