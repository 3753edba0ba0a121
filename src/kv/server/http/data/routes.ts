/** The table of all data routes. Routing, the `Allow` header, metric labels and the OpenAPI document derive from it. */

import { batchRoute } from '../keys/batch-route.ts';
import { keyRoutes } from '../keys/key-routes.ts';
import { rangeRoutes } from '../keys/range-routes.ts';
import { snapshotRoutes } from '../keys/snapshot-routes.ts';
import { txnRoute } from '../keys/txn-route.ts';
import { watchRoute } from '../keys/watch-route.ts';
import { leaseRoutes } from '../leases/lease-routes.ts';
import { lockRoutes } from '../leases/lock-routes.ts';
import { logRoutes } from '../logs/log-routes.ts';
import type { DataRoute } from './route.ts';

export const DATA_ROUTES: readonly DataRoute[] = [
  ...keyRoutes,
  ...rangeRoutes,
  ...snapshotRoutes,
  batchRoute,
  txnRoute,
  watchRoute,
  ...logRoutes,
  ...leaseRoutes,
  ...lockRoutes,
];

/** All values of the `operation` label. */
export const API_OPERATIONS = [...DATA_ROUTES.map(({ name }) => name), 'admin', 'probe', 'invalid'];
