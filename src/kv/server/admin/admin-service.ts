/** Assembles a node's admin API from the handlers of each area. A route without a handler does not compile. */

import type { AdminService } from '../../api/index.ts';
import { ok } from '../../api/result.ts';
import { accessHandlers } from './access-handlers.ts';
import type { AdminContext } from './admin-context.ts';
import { backupHandlers } from './backup-handlers.ts';
import { respondByNode } from './by-node.ts';
import { compactionHandlers } from './compaction-handlers.ts';
import { leaseHandlers } from './lease-handlers.ts';
import { gateByLevel } from './level-gate.ts';
import { memberHandlers } from './members/member-handlers.ts';
import { withMiddleware } from './middleware.ts';
import { limitMonitoring } from './monitor-limit.ts';
import { guardOpenNode } from './open-node.ts';
import { balanceHandlers } from './plans/balance-handlers.ts';
import { planHandlers } from './plans/plan-handlers.ts';
import { readOnlyHandlers } from './read-only-handlers.ts';
import { restoreHandlers } from './restore-handlers.ts';
import { settingsHandlers } from './settings-handlers.ts';
import { spaceHandlers } from './space-handlers.ts';
import { clusterHandlers } from './status/cluster-handlers.ts';
import { readiness } from './status/readiness.ts';
import { upgradeHandlers } from './upgrade-handlers.ts';

export function createAdminService(context: AdminContext): AdminService {
  const { monitor, verifier } = context;
  const service: AdminService = {
    ...clusterHandlers(context),
    ...planHandlers(context),
    ...balanceHandlers(context),
    ...memberHandlers(context),
    ...backupHandlers(context),
    ...compactionHandlers(context),
    ...accessHandlers(context),
    ...leaseHandlers(context),
    ...readOnlyHandlers(context),
    ...restoreHandlers(context),
    ...settingsHandlers(context),
    ...spaceHandlers(context),
    ...upgradeHandlers(context),
    stats: async ({ window_s }, timeoutMs) => ok(await monitor.stats(window_s, timeoutMs)),
    events: async (query, timeoutMs) => ok(await monitor.events(query, timeoutMs)),
    recover: context.recover,
    verify: (request, timeoutMs) => verifier.start(request, timeoutMs),
    verifications: (_, timeoutMs) => verifier.list(timeoutMs),
    verification: ({ id }, timeoutMs) => verifier.show(id, timeoutMs),
    cancelVerification: ({ id }, timeoutMs) => verifier.cancel(id, timeoutMs),
    readiness: () => readiness(context),
  };
  return [respondByNode, gateByLevel(context), guardOpenNode(context), limitMonitoring(context.clock)].reduce(
    withMiddleware,
    service,
  );
}
