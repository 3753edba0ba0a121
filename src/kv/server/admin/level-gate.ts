/** Rejects some admin requests while the cluster is below the lowest feature level at which this build serves clients. */
import type { AdminRouteName } from '../../api/index.ts';
import type { AdminContext } from './admin-context.ts';
import type { AdminMiddleware } from './middleware.ts';

/**
 * These routes copy keys, depend on features of that level, or start a plan, which would delay the finalization. All
 * others stay open, because the operator may need them to remove what the finalization is waiting for.
 */
const GATED: ReadonlySet<AdminRouteName> = new Set([
  'startBackup',
  'backupPage',
  'backupLookup',
  'backupChanges',
  'beginRestore',
  'createToken',
  'importAccess',
  'reshard',
  'move',
  'startBalance',
  'undoPlan',
  'undoLatestPlan',
]);

export const gateByLevel =
  ({ maps }: AdminContext): AdminMiddleware =>
  (call, next) => {
    const error = GATED.has(call.name) ? maps.levelError : null;
    return error === null ? next() : Promise.resolve({ ok: false, error });
  };
