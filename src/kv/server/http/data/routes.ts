/** The table of all data routes. Routing, the `Allow` header, metric labels and the OpenAPI document derive from it. */

import { batchRoute } from '../keys/batch-route.js';
import { keyRoutes } from '../keys/key-routes.js';
import { rangeRoutes } from '../keys/range-routes.js';
import { txnRoute } from '../keys/txn-route.js';
import { watchRoute } from '../keys/watch-route.js';
import { leaseRoutes } from '../leases/lease-routes.js';
import { lockRoutes } from '../leases/lock-routes.js';
import type { DataRoute } from './route.js';

export const DATA_ROUTES: readonly DataRoute[] = [
  ...keyRoutes,
  ...rangeRoutes,
  batchRoute,
  txnRoute,
  watchRoute,
  ...leaseRoutes,
  ...lockRoutes,
];

/** All values of the `operation` label. */
export const API_OPERATIONS = [...DATA_ROUTES.map(({ name }) => name), 'admin', 'probe', 'invalid'];
