/** Assembles a node's admin API from the handlers of each area. A route without a handler does not compile. */

import type { AdminService } from '../../api/index.js';
import { ok } from '../../api/result.js';
import { accessHandlers } from './access-handlers.js';
import type { AdminContext } from './admin-context.js';
import { backupHandlers } from './backup-handlers.js';
import { compactionHandlers } from './compaction-handlers.js';
import { leaseHandlers } from './lease-handlers.js';
import { gateByLevel } from './level-gate.js';
import { memberHandlers } from './members/member-handlers.js';
import { withMiddleware } from './middleware.js';
import { limitMonitoring } from './monitor-limit.js';
import { guardOpenNode } from './open-node.js';
import { balanceHandlers } from './plans/balance-handlers.js';
import { planHandlers } from './plans/plan-handlers.js';
import { restoreHandlers } from './restore-handlers.js';
import { settingsHandlers } from './settings-handlers.js';
import { clusterHandlers } from './status/cluster-handlers.js';
import { readiness } from './status/readiness.js';
import { upgradeHandlers } from './upgrade-handlers.js';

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
    ...restoreHandlers(context),
    ...settingsHandlers(context),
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
  return [gateByLevel(context), guardOpenNode(context), limitMonitoring(context.clock)].reduce(withMiddleware, service);
}
