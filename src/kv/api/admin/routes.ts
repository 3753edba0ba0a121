/**
 * The table of all admin routes. Express routing, validation, the OpenAPI document, the handler types and the types of
 * `client.admin.request` are derived from it.
 */

import { backupRoutes } from './backup.js';
import { balanceRoutes } from './balance.js';
import { type ClusterAssessment, clusterRoutes, type ReadinessView } from './cluster.js';
import { compactionRoutes } from './compaction.js';
import { leaseAdminRoutes } from './leases.js';
import { memberRoutes } from './members.js';
import { monitoringRoutes } from './monitoring.js';
import { planRoutes } from './plans.js';
import { recoveryRoutes } from './recovery.js';
import { restoreRoutes } from './restore.js';
import { accessRoutes } from './roles-and-tokens.js';
import type { Handlers, RequestOf, ResponseOf } from './route.js';
import { settingsRoutes } from './settings.js';
import { upgradeRoutes } from './upgrade.js';
import { verificationRoutes } from './verification.js';

export const ADMIN_ROUTES = {
  ...clusterRoutes,
  ...monitoringRoutes,
  ...planRoutes,
  ...balanceRoutes,
  ...memberRoutes,
  ...backupRoutes,
  ...compactionRoutes,
  ...accessRoutes,
  ...leaseAdminRoutes,
  ...restoreRoutes,
  ...recoveryRoutes,
  ...settingsRoutes,
  ...upgradeRoutes,
  ...verificationRoutes,
};

export type AdminRoutes = typeof ADMIN_ROUTES;
export type AdminRouteName = keyof AdminRoutes;

export const ADMIN_ROUTE_NAMES = Object.keys(ADMIN_ROUTES) as readonly AdminRouteName[];

/** The request and the response of each route, by method and path, such as `GET /v1/cluster`. */
export type AdminOperations = {
  [R in AdminRoutes[AdminRouteName] as `${R['method']} ${R['path']}`]: {
    request: RequestOf<R>;
    response: ResponseOf<R>;
  };
};

/** A node's admin API, independent of HTTP. */
export interface AdminService extends Handlers<AdminRoutes> {
  readiness(): ReadinessView;
  /** Assesses the cluster from heartbeats, without any request. Null if the node is not a member. */
  assessment(): ClusterAssessment | null;
}
