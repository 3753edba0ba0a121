/** Routes that show and finalize a rolling upgrade. */
import * as z from 'zod';
import type { Routes } from './route.ts';
import { component, type Infer } from './schemas.ts';

export const upgrade = component('Upgrade', {
  state: z
    .enum(['finalized', 'blocked', 'ready', 'finalizing'])
    .describe(
      'blocked: a node is older or unreachable, or a plan is not finished; finalizing: the level is committed, but not every shard has logged it; finalized: no node supports a higher level',
    ),
  level: z.int().describe("The cluster's active feature level"),
  newest_level: z.int().describe('The highest level that any node supports'),
  detail: z.string().describe('A one-line summary, with the next step'),
  nodes: z.array(
    z.object({
      id: z.string(),
      supported_level: z.int().nullable().describe("The level of the node's build; null if the node is unreachable"),
      pledged_level: z.int().nullable().describe("Builds below this level refuse the node's data directory"),
    }),
  ),
});

export const upgradeRoutes = {
  upgrade: {
    method: 'GET',
    path: '/v1/admin/upgrade',
    summary: 'Get the feature level of the cluster and its nodes',
    permission: 'monitor',
    response: upgrade,
  },
  finalizeUpgrade: {
    method: 'POST',
    path: '/v1/admin/upgrade/finalize',
    summary: 'Raise the feature level permanently, and wait until it is active or the timeout ends',
    permission: 'admin',
    response: upgrade,
    errors: { 409: 'A node is unreachable or runs an older build, or a plan is not finished' },
    longPoll: true,
  },
} as const satisfies Routes;

export type UpgradeView = Infer<typeof upgrade>;
