/** Wires authentication and the audit log. */
import { AccessCache } from '../auth/access-cache.ts';
import { accessChangedMethod, readAccess } from '../auth/access-sync.ts';
import { AuditLog } from '../auth/audit-log.ts';
import { Authenticator } from '../auth/authenticator.ts';
import { OpenAccess } from '../auth/open-access.ts';
import type { NodeContext } from './node-context.ts';
import type { NodeHooks, NodeSetup } from './node-options.ts';

const READ_TIMEOUT_MS = 2_000;

export function createAuthServices(
  context: NodeContext,
  setup: NodeSetup,
  hooks: NodeHooks,
  isRemoved: () => boolean,
): { auth: Authenticator; openAccess: OpenAccess } {
  const { clock, clusterClock, rpc, maps, health, failed } = context;
  const openAccess = new OpenAccess({
    ...context,
    hasAuth: setup.auth !== undefined,
    onRefusing: () => auth.recheck(),
  });
  health.onPoll(() => openAccess.review());
  maps.onChange(() => openAccess.review());
  const auth: Authenticator = new Authenticator({
    settings: setup.auth,
    refusal: () => openAccess.refusal,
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
  async function refreshMap(): Promise<boolean> {
    const response = await context.controller.map(null, READ_TIMEOUT_MS);
    if (response === null || response === 'missing') return false;
    maps.offer(response.map, response.retired, response.histories);
    return true;
  }
  rpc.serve(accessChangedMethod, ({ cache }) => (cache === 'map' ? refreshMap() : auth.refresh()));
  return { auth, openAccess };
}
