/** The command that changes the quotas. See docs/design/quotas.md. */

import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod';
import { LEVEL_6 } from '../../model/feature-level.ts';
import { quotaSchema } from '../../model/map-schema.ts';
import { MAX_QUOTAS, NO_QUOTAS } from '../../model/quotas.ts';
import { defineCommand } from './define.ts';

/** Removes the quotas of some prefixes, or all quotas, and then adds or replaces those in `set`. */
export const changeQuotas = defineCommand(
  'change_quotas',
  { remove: z.union([z.array(z.string()), z.literal('all')]), set: z.array(quotaSchema) },
  (state, { remove, set }) => {
    const before = state.requireMap().quotas ?? NO_QUOTAS;
    const kept = remove === 'all' ? [] : before.filter(({ prefix }) => !remove.includes(prefix));
    const byPrefix = new Map([...kept, ...set].map((quota) => [quota.prefix, quota]));
    if (byPrefix.size > MAX_QUOTAS)
      return { kind: 'change_conflict', detail: `a cluster has at most ${MAX_QUOTAS} quotas` };
    const quotas = [...byPrefix.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1));
    if (!isDeepStrictEqual(quotas, before)) state.changeMap({ kind: 'quotas', quotas });
    return { kind: 'ok' };
  },
  { level: LEVEL_6 },
);
