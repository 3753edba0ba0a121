/** The types of a node's API. Exports no values, so that the client and the CLI start without loading zod. */
export type * from './admin/balance.js';
export type * from './admin/cluster.js';
export type * from './admin/compaction.js';
export type * from './admin/members.js';
export type * from './admin/plans.js';
export type * from './admin/roles-and-tokens.js';
export type * from './admin/route.js';
export type * from './admin/routes.js';
export type * from './admin/settings.js';
export type * from './admin/upgrade.js';
export type * from './admin/verification.js';
export type * from './errors.js';
export type * from './keys.js';
export type * from './kv-service.js';
export type * from './ops.js';
export type * from './result.js';
export type * from './watch.js';
