/** The routes of `/v1/leases`. */
import { isUtf8 } from 'node:buffer';
import * as z from 'zod';
import { component, keyEncoding } from '../../../api/admin/schemas.ts';
import { leaseIdOf, leaseTtlMs } from '../../../api/data/leases.ts';
import { MAX_DURATION_MS, MAX_KEY_BYTES, MIN_LEASE_TTL_MS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { DURATION_PATTERN, DURATION_RULE, formatDuration, parseDuration } from '../../../api/text/duration.ts';
import { defineRoute, LEASE_PATH, LEASE_PREFIX, type RequestHead } from '../data/route.ts';
import { keyParameter } from '../keys/key-text.ts';
import { enc, json } from '../server/openapi-parts.ts';
import { encodingParameter } from '../server/query.ts';
import { parseLease, rejectConditions, respondWith } from './lease-request.ts';

const ttl = z.string().regex(DURATION_PATTERN, DURATION_RULE).describe('From 1s to 36500d');
const lease = component('Lease', { id: z.string(), ttl });
const leaseState = component('LeaseState', {
  ...lease.shape,
  expires_in: z.int().describe('Milliseconds'),
  keys: z.array(z.string()),
  key_encoding: keyEncoding.describe('Of all keys'),
});
const revoked = component('Revoked', { id: z.string(), deleted: z.literal(true) });

const viewOf = (name: string) => ({ id: leaseIdOf(name), ttl: formatDuration(leaseTtlMs(name)) });

/** What the routes of one lease share. */
const ofLease = {
  query: {},
  parse: ({ target, headers, idempotencyScope }: RequestHead): Result<string> =>
    rejectConditions(headers) ?? parseLease(target.slice(LEASE_PREFIX.length).split(/[/?]/, 1)[0]!, idempotencyScope),
  permission: () => ['keys'] as const,
};

const grant = defineRoute({
  name: 'leaseGrant',
  method: 'POST',
  path: '/v1/leases',
  summary: 'Create a lease, which deletes its keys and releases its locks unless it is renewed',
  query: { near: z.string().optional().describe('A key or lock in whose shard to store the lease'), enc },
  body: z.strictObject({ ttl }),
  responses: () => ({ 201: json('Created', lease) }),
  errors: ['invalid_key', 'key_too_large'],
  parse({ query, headers, idempotencyScope: scope }, body) {
    const ttlMs = parseDuration(body.ttl) ?? Number.NaN;
    const isValid = ttlMs >= MIN_LEASE_TTL_MS && ttlMs <= MAX_DURATION_MS;
    if (!isValid) return fail('invalid_body', 'ttl: a lease must last from 1s to 36500d');
    const base64url = encodingParameter(query);
    if (!base64url.ok) return base64url;
    const near = keyParameter(query, 'near', base64url.value, MAX_KEY_BYTES);
    if (near?.ok === false) return near;
    if (near === null && query.has('near')) return fail('invalid_key', 'near is empty; it must be 1 to 1,024 bytes');
    return rejectConditions(headers) ?? ok({ ttlMs, scope, near: near?.key });
  },
  permission: () => ['writes'],
  run: async (kv, request, call) => respondWith(kv, call, await kv.leases.grant(request, call.context), viewOf, 201),
});

const renew = defineRoute({
  ...ofLease,
  name: 'leaseRenew',
  method: 'POST',
  path: `${LEASE_PATH}/renew`,
  summary: 'Restart the TTL of a lease',
  body: z.strictObject({}, 'the body must be empty; the TTL of a lease cannot change'),
  responses: () => ({ 200: json('Renewed', lease) }),
  errors: ['lease_not_found', 'outcome_unknown'],
  run: async (kv, name, call) => respondWith(kv, call, await kv.leases.renew(name, call.context), () => viewOf(name)),
});

const describe = defineRoute({
  ...ofLease,
  name: 'leaseGet',
  method: 'GET',
  path: LEASE_PATH,
  summary: 'Read the remaining time and the keys of a lease',
  responses: () => ({ 200: json('The lease', leaseState) }),
  errors: ['lease_not_found'],
  async run(kv, name, call) {
    respondWith(kv, call, await kv.leases.describe(name, call.context), ({ expiresInMs, keys }) => {
      const encoding = keys.every((key) => isUtf8(key)) ? 'utf8' : 'base64';
      const names = keys.map((key) => key.toString(encoding));
      return { ...viewOf(name), expires_in: Math.ceil(expiresInMs), keys: names, key_encoding: encoding };
    });
  },
});

const revoke = defineRoute({
  ...ofLease,
  name: 'leaseRevoke',
  method: 'DELETE',
  path: LEASE_PATH,
  summary: 'End a lease, and delete its keys atomically',
  responses: () => ({ 200: json('Revoked', revoked) }),
  errors: ['lease_not_found', 'outcome_unknown'],
  run: async (kv, name, call) =>
    respondWith(kv, call, await kv.leases.revoke(name, call.context), () => ({ id: leaseIdOf(name), deleted: true })),
});

export const leaseRoutes = [
  grant,
  renew,
  describe,
  { ...describe, name: 'leaseHead', method: 'HEAD' } as const,
  revoke,
];
