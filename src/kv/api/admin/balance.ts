/** Routes that report hot slots and keys, and rebalance overloaded shards. */
import * as z from 'zod';
import { type Principal, toRead } from '../auth/access.ts';
import { MAX_HOLD_S, MAX_LIMIT_PERCENT, MIN_LIMIT_PERCENT } from '../limits/cluster-limits.ts';
import { plan, planRequest, startsPlan } from './plans.ts';
import type { Routes } from './route.ts';
import { component, type Infer, integerIn, keyEncoding, strings } from './schemas.ts';

const auto = z.boolean().describe('Whether the controller rebalances automatically');

export const balanceSummary = component('BalanceSummary', {
  auto,
  state: z
    .enum(['balanced', 'watching', 'unbalanced', 'stuck', 'unknown'])
    .describe('watching: overloaded for less than hold_s; stuck: no move would help; unknown: a shard did not report'),
  detail: z.string(),
});

const settings = component('BalanceSettings', {
  auto,
  limit_percent: z
    .int()
    .min(MIN_LIMIT_PERCENT)
    .max(MAX_LIMIT_PERCENT)
    .describe('A shard is overloaded if it exceeds its fair share by this much'),
  hold_s: z.int().min(1).max(MAX_HOLD_S).describe('How long an overload must last before it counts'),
});

const shardLoad = z.object({
  id: z.string(),
  requests_per_s: z.number().describe('Key reads and writes, averaged over about the last minute'),
  load_share: z.number(),
  bytes: z.int(),
  bytes_share: z.number(),
  fair_share: z.number(),
});

const balance = component('ShardLoads', {
  ...balanceSummary.shape,
  ...settings.shape,
  overloaded_s: z.int().nullable().describe('Duration of the current overload; null if there is none'),
  shards: z.array(shardLoad).describe('Shares are fractions of 1. Empty if a shard did not report'),
  silent_shards: strings,
  plan: plan.describe('A dry run of the plan that would rebalance the cluster now'),
});

const rates = {
  reads_per_s: z.number(),
  writes_per_s: z.number(),
  share: z.number().describe("Fraction of the cluster's requests"),
};

const slotLoad = z.object({ slot: z.int(), shard: z.string(), ...rates });

const locatedKey = z.object({ key: z.string(), key_encoding: keyEncoding, slot: z.int(), shard: z.string() });

const keyLoad = locatedKey.extend({
  requests_per_s: z.number(),
  error_per_s: z.number().describe('Probable error bound of requests_per_s'),
});

const keyWaits = locatedKey.extend({
  waits_per_s: z.number().describe('How often a transaction or a write had to wait for the lock of the key'),
  error_per_s: z.number().describe('Error bound of waits_per_s'),
});

const hot = component('Hot', {
  rate_window_s: z.int().optional().describe('With `recent`: the rates are averages over this many seconds'),
  half_life_s: z.number().describe('Without `recent`: the rates are moving averages with this half-life'),
  shards: z.array(z.object({ id: z.string(), ...rates })),
  slots: z.array(slotLoad),
  keys: z.array(keyLoad).describe('Only keys that the caller may read'),
  contended_keys: z.array(keyWaits).describe('Only keys that the caller may read'),
  silent_shards: strings.describe('Shards whose leader did not report'),
  silent_nodes: strings,
});

export const balanceRoutes = {
  hot: {
    method: 'GET',
    path: '/v1/cluster/hot',
    summary: 'List the most requested slots and keys, and the keys that transactions wait for, hottest first',
    permission: 'monitor',
    query: z.object({
      limit: integerIn(1, 1_000).default(10).describe('Maximum number of slots, and of keys in each list'),
      recent: z
        .boolean()
        .optional()
        .describe('Report the last 10 s instead of the sustained load that the balancer uses'),
    }),
    response: hot,
    redact: (view: HotView, principal: Principal) => {
      const mayRead = ({ key, key_encoding }: Infer<typeof locatedKey>) =>
        principal.allows(toRead(Buffer.from(key, key_encoding)));
      return { ...view, keys: view.keys.filter(mayRead), contended_keys: view.contended_keys.filter(mayRead) };
    },
  },
  balance: {
    method: 'GET',
    path: '/v1/admin/balance',
    summary: 'Get the load of each shard and the proposed rebalancing plan',
    permission: 'monitor',
    response: balance,
  },
  startBalance: {
    method: 'POST',
    path: '/v1/admin/balance',
    summary: 'Start a plan that moves slots off overloaded shards, if there are any',
    permission: 'admin',
    audit: 'body',
    body: planRequest,
    ...startsPlan,
  },
  setBalance: {
    method: 'PUT',
    path: '/v1/admin/balance',
    summary: 'Change the rebalancing settings; omitted fields keep their value',
    permission: 'admin',
    audit: 'body',
    body: z
      .strictObject(settings.shape)
      .partial()
      .refine((body) => Object.keys(body).length > 0, 'auto, limit_percent, hold_s: name at least one')
      .meta({ minProperties: 1 }),
    response: settings,
  },
} as const satisfies Routes;

export type BalanceLine = Infer<typeof balanceSummary>;
export type BalanceState = BalanceLine['state'];
export type BalanceSettingsView = Infer<typeof settings>;
export type BalanceView = Infer<typeof balance>;
export type SlotLoadView = Infer<typeof slotLoad>;
export type HotView = Infer<typeof hot>;
