/** Wires authentication and the audit log. */
import { AccessCache } from '../auth/access-cache.js';
import { accessChangedMethod, readAccess } from '../auth/access-sync.js';
import { AuditLog } from '../auth/audit-log.js';
import { Authenticator } from '../auth/authenticator.js';
import type { NodeContext } from './node-context.js';
import type { NodeHooks, NodeSetup } from './node-options.js';

const READ_TIMEOUT_MS = 2_000;

export function createAuthenticator(
  context: NodeContext,
  setup: NodeSetup,
  hooks: NodeHooks,
  isRemoved: () => boolean,
): Authenticator {
  const { clock, clusterClock, rpc, failed } = context;
  const authenticator = new Authenticator({
    settings: setup.auth,
    clock,
    nowMs: () => clusterClock.unixMs(),
    cache: new AccessCache({
      clock,
      // A removed node misses upgrades, so it cannot even tell that there are no tokens.
      read: async (known) => (isRemoved() ? null : readAccess(context, known, READ_TIMEOUT_MS)),
      failed,
    }),
    audit: new AuditLog(clock, hooks.audit),
  });
  rpc.serve(accessChangedMethod, () => authenticator.refresh());
  return authenticator;
}
