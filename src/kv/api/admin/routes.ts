/**
 * The table of all admin routes. Express routing, validation, the OpenAPI document, the handler types and the types of
 * `client.admin.request` are derived from it.
 */

import { backupRoutes } from './backup.ts';
import { balanceRoutes } from './balance.ts';
import { type ClusterAssessment, clusterRoutes, type ReadinessView } from './cluster.ts';
import { compactionRoutes } from './compaction.ts';
import { leaseAdminRoutes } from './leases.ts';
import { memberRoutes } from './members.ts';
import { monitoringRoutes } from './monitoring.ts';
import { planRoutes } from './plans.ts';
import { readOnlyRoutes } from './read-only.ts';
import { recoveryRoutes } from './recovery.ts';
import { restoreRoutes } from './restore.ts';
import { accessRoutes } from './roles-and-tokens.ts';
import type { Handlers, RequestOf, ResponseOf } from './route.ts';
import { settingsRoutes } from './settings.ts';
import { spaceRoutes } from './space.ts';
import { upgradeRoutes } from './upgrade.ts';
import { verificationRoutes } from './verification.ts';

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
  ...readOnlyRoutes,
  ...restoreRoutes,
  ...recoveryRoutes,
  ...settingsRoutes,
  ...spaceRoutes,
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
