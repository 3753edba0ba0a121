/** Routes that show what uses the space, and limit it. */
import * as z from 'zod';
import { MAX_KEY_CHARS } from '../limits/cluster-limits.ts';
import type { Routes } from './route.ts';
import { component, type Infer, integerIn, keyEncoding } from './schemas.ts';
import { quotaLimit } from './settings.ts';

const size = { keys: z.int(), bytes: z.int().describe('Of keys and values, without replicas and compression') };

const usage = component('Usage', {
  ...size,
  exact: z.boolean().describe('False for an estimate, in which small folders may be too low or missing'),
  folders: z
    .array(component('FolderUsage', { prefix: z.string(), prefix_encoding: keyEncoding, ...size }))
    .describe('The folders of every depth up to `depth`, largest first. Each includes its subfolders'),
  more: z.boolean().describe('Whether smaller folders were left out'),
});

const quotas = component('Quotas', {
  quotas: z.array(
    component('Quota', {
      ...quotaLimit.shape,
      used_bytes: z.int(),
      counting: z.boolean().describe('True while the stored keys are being counted; `used_bytes` is then too low'),
    }),
  ),
});

export const spaceRoutes = {
  usage: {
    method: 'GET',
    path: '/v1/usage',
    summary: 'Get the keys and bytes under a prefix, by folder; needs read access to the prefix',
    permission: 'keys',
    longPoll: true,
    query: z.object({
      prefix: z.string().max(MAX_KEY_CHARS).default(''),
      prefix_encoding: keyEncoding.default('utf8'),
      delimiter: z.string().min(1).max(16).default('/').describe('Ends the name of a folder'),
      depth: integerIn(0, 16).default(1).describe('How many levels of folders to show'),
      limit: integerIn(1, 1_000).default(100).describe('The most folders to return'),
      exact: z.boolean().default(false).describe('Read every key, instead of a sample of a large range'),
    }),
    response: usage,
    errors: { 409: 'The feature level is too low', 414: 'The prefix is longer than a key' },
  },
  quotas: {
    method: 'GET',
    path: '/v1/admin/quotas',
    summary: 'List the quotas and their use',
    permission: 'monitor',
    response: quotas,
  },
  setQuota: {
    method: 'PUT',
    path: '/v1/admin/quotas',
    summary: 'Create or change the quota of a prefix',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject(quotaLimit.shape),
    response: quotas,
    errors: { 409: 'There are too many quotas, or the feature level is too low' },
  },
  removeQuota: {
    method: 'POST',
    path: '/v1/admin/quotas/remove',
    summary: 'Remove the quota of a prefix',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({ prefix: quotaLimit.shape.prefix }),
    response: quotas,
    errors: { 404: 'The prefix has no quota' },
  },
} as const satisfies Routes;

export type UsageView = Infer<typeof usage>;
export type QuotasView = Infer<typeof quotas>;
export type QuotaView = QuotasView['quotas'][number];
