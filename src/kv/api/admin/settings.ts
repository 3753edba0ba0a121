/** Routes that read and change the cluster-wide settings. */
import * as z from 'zod';
import {
  MAX_DURATION_MS,
  MAX_KEY_BYTES,
  MAX_QUOTA_PREFIX_BYTES,
  MIN_REBUILD_AFTER_MS,
  MIN_VERIFY_EVERY_MS,
} from '../limits/cluster-limits.ts';
import { decodeText } from '../text/base64.ts';
import { DURATION_PATTERN, parseDuration } from '../text/duration.ts';
import type { Routes } from './route.ts';
import { boundedArray, component, type Infer, integerIn } from './schemas.ts';

const lastsAtLeast =
  (minMs: number) =>
  (text: string): boolean => {
    const durationMs = parseDuration(text);
    return durationMs !== null && durationMs >= minMs && durationMs <= MAX_DURATION_MS;
  };

/** Every node compares each write with all of them, and the shard map carries them. */
const MAX_AUDITED_PREFIXES = 64;

const prefixOfAtMost = (maxBytes: number) =>
  z
    .string()
    .refine(
      (prefix) => (decodeText(prefix, 'utf8')?.length ?? Number.POSITIVE_INFINITY) <= maxBytes,
      `must be valid UTF-8 of at most ${maxBytes} bytes`,
    );
const auditedPrefixes = boundedArray(prefixOfAtMost(MAX_KEY_BYTES), MAX_AUDITED_PREFIXES);

export const quotaLimit = component('QuotaLimit', {
  prefix: prefixOfAtMost(MAX_QUOTA_PREFIX_BYTES).describe('Up to 128 bytes; "" is all keys'),
  limit_bytes: integerIn(1).describe('The limit on the bytes of the keys and values with the prefix'),
});

const settings = component('Settings', {
  rebuild_after: z
    .string()
    .refine(lastsAtLeast(MIN_REBUILD_AFTER_MS), 'must be null, or a duration like "10m", from 1s to 36500d')
    .meta({ pattern: DURATION_PATTERN.source })
    .nullable()
    .describe(
      'How long a node must be down before its replicas are rebuilt elsewhere; null disables rebuilds. A node counts as down after 10 s without contact',
    ),
  auto_replace: z.boolean().describe('Replace a down node when it restarts with an empty data directory'),
  auto_split_bytes: z
    .int()
    .min(1_024)
    .nullable()
    .describe('Split a shard whose data exceeds this size; null never does'),
  verify_every: z
    .string()
    .refine(lastsAtLeast(MIN_VERIFY_EVERY_MS), 'must be null, or a duration like "24h", from 10s to 36500d')
    .meta({ pattern: DURATION_PATTERN.source })
    .nullable()
    .optional()
    .describe('How often each shard is verified; null disables the schedule'),
  audit_writes: auditedPrefixes
    .optional()
    .describe(
      'Prefixes of up to 1,024 bytes whose writes get an audit record; "" is all keys. Absent below feature level 5',
    ),
});

/** Any JSON value. */
export type SettingValue = string | number | boolean | object | null;

/** A backup stores these names without interpreting them, and commands print them. */
const settingName = z.string().regex(/^[a-z][a-z0-9_.]{0,63}$/);

export const settingsSnapshot = component('SettingsSnapshot', {
  values: z
    .record(settingName, z.unknown() as z.ZodType<SettingValue>)
    .describe(
      'The fields of /v1/admin/settings, `quotas`, and the settings of /v1/admin/balance with the prefix `balance.`',
    ),
  unset: boundedArray(settingName).describe(
    'The settings that have their built-in default and are not known to be chosen',
  ),
});

export const BALANCE_PREFIX = 'balance.';

/** Joins the two groups of settings under the names that they have in a snapshot. */
export function settingValues<T = SettingValue>(general: object, balance: object): Record<string, T> {
  const prefixed = Object.entries(balance).map(([name, value]) => [BALANCE_PREFIX + name, value]);
  return Object.fromEntries([...Object.entries(general), ...prefixed]);
}

export const settingsRoutes = {
  settings: {
    method: 'GET',
    path: '/v1/admin/settings',
    summary: 'Get the cluster settings',
    permission: 'monitor',
    response: settings,
  },
  exportSettings: {
    method: 'GET',
    path: '/v1/admin/backup-settings',
    summary: 'Export all cluster settings for a backup',
    permission: 'backup',
    audit: 'none',
    response: settingsSnapshot,
  },
  changeSettings: {
    method: 'PUT',
    path: '/v1/admin/settings',
    summary: 'Change the cluster settings; omitted ones keep their value',
    permission: 'admin',
    audit: 'body',
    body: z
      .strictObject({
        ...settings.shape,
        audit_writes: auditedPrefixes.nullable().describe('Replaces the list; null empties it'),
        quotas: boundedArray(quotaLimit).describe('Replaces all quotas, as a restore does; see /v1/admin/quotas'),
      })
      .partial()
      .refine(
        (body) => Object.keys(body).length > 0,
        'quotas, rebuild_after, auto_replace, auto_split_bytes, verify_every, audit_writes: set at least one',
      )
      .meta({ minProperties: 1 }),
    response: settings,
  },
} as const satisfies Routes;

export type SettingsSnapshot = Infer<typeof settingsSnapshot>;
export type SettingsView = Infer<typeof settings>;
