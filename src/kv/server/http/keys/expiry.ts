/** Parses `ttl`, `expires_at` and `lease`, which mean the same in a query and in an operation of a batch or transaction. */

import { expiryTimeFault } from '../../../api/data/expiry-time.ts';
import type { ClientWrite, Expiry, PutCommand } from '../../../api/data/keys.ts';
import { MAX_DURATION_MS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { DURATION_RULE, formatDuration, parseDuration } from '../../../api/text/duration.ts';
import { parseInteger } from '../server/query.ts';

export type Lifetime = Expiry & Pick<PutCommand, 'lease'>;

export type ExpiringWrite = Extract<ClientWrite, Expiry>['kind'];

/** Whether a write must set an expiry, and whether its `ttl` may be `keep` or `none`. */
const RULES: Record<ExpiringWrite, Record<'isRequired' | 'takesKeep' | 'takesNone', boolean>> = {
  put: { isRequired: false, takesKeep: true, takesNone: true },
  // An increment never changes the expiry of an existing key, so it could not do what `none` asks for.
  incr: { isRequired: false, takesKeep: false, takesNone: false },
  touch: { isRequired: true, takesKeep: false, takesNone: true },
  append: { isRequired: false, takesKeep: false, takesNone: true },
};

const NO_EXPIRY: Result<Expiry> = ok({ ttlMs: 0 });

/** @param at the position of the operation in the body, such as `ops[3]`, or null for query parameters */
export function parseExpiry(
  kind: ExpiringWrite,
  ttl: string | null,
  expiresAt: string | null,
  at: string | null,
  lease?: string,
): Result<Lifetime> {
  if (lease !== undefined) {
    const isAlone = ttl === null && expiresAt === null;
    return isAlone ? ok({ ttlMs: 0, lease }) : invalid(at, 'lease', 'cannot be combined with ttl or expires_at');
  }
  const { isRequired, takesKeep, takesNone } = RULES[kind];
  if (ttl === null && expiresAt === null) {
    return isRequired ? invalid(at, 'ttl', `is missing: ${kind} requires ttl or expires_at`) : NO_EXPIRY;
  }
  if (ttl === null) return parseTime(expiresAt!, at);
  if (expiresAt !== null) return invalid(at, 'expires_at', 'cannot be combined with ttl');
  if (ttl === 'keep') {
    return takesKeep ? ok({ ttlMs: 0, keepsExpiry: true }) : invalid(at, 'ttl', 'can be keep only in a put');
  }
  if (ttl === 'none') return takesNone ? NO_EXPIRY : invalid(at, 'ttl', 'can be none only in a put, touch or append');
  const ttlMs = parseDuration(ttl);
  if (ttlMs === null) return invalid(at, 'ttl', DURATION_RULE);
  if (ttlMs > MAX_DURATION_MS) return invalid(at, 'ttl', `must be at most ${formatDuration(MAX_DURATION_MS)}`);
  return ok({ ttlMs });
}

function parseTime(text: string, at: string | null): Result<Expiry> {
  const expiresAtMs = parseInteger(text);
  const fault = expiryTimeFault(expiresAtMs);
  return fault === null ? ok({ ttlMs: 0, expiresAtMs }) : invalid(at, 'expires_at', fault);
}

const invalid = (at: string | null, field: string, rule: string) =>
  at === null ? fail('invalid_argument', `${field} ${rule}`) : fail('invalid_body', `${at}.${field}: ${rule}`);
