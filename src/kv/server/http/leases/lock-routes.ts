/** The routes of `/v1/locks/{name}`. */
import * as z from 'zod';
import { component } from '../../../api/admin/schemas.ts';
import { toRead, toWrite } from '../../../api/auth/access.ts';
import { revision } from '../../../api/data/ops.ts';
import type { LockTarget } from '../../../api/index.ts';
import { MAX_LOCK_HOLDER_BYTES, MAX_WAIT_MS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { defineRoute, LOCK_PATH, LOCK_PREFIX, type RequestHead } from '../data/route.ts';
import { releaseFingerprint } from '../keys/fingerprint.ts';
import { parsePathKey } from '../keys/request.ts';
import { duration, enc, IDEMPOTENCY_HEADER, json } from '../server/openapi-parts.ts';
import { durationParameter, flagParameter, type Parsed, textParameter } from '../server/query.ts';
import { parseIdempotencyKey } from '../server/request-headers.ts';
import { leaseParameter, rejectConditions, respondWith } from './lease-request.ts';

const token = revision.describe("The fencing token, which is the revision of the lock's key");
const acquired = component('Acquired', { token });
const released = component('Released', { released: z.boolean().describe('False if the lease was only waiting') });
const lockState = component('Lock', { holder: z.string().nullable(), token: token.nullable(), waiters: z.int() });

const NAME_ERRORS = ['invalid_key', 'key_too_large'] as const;

function parseName(head: RequestHead): Parsed<Buffer> {
  const name = parsePathKey(head, LOCK_PREFIX);
  return name.ok ? ok(name.key) : { ...name, error: { ...name.error, detail: `lock name: ${name.error.detail}` } };
}

function parseTarget(head: RequestHead): Parsed<LockTarget> {
  const name = parseName(head);
  if (!name.ok) return name;
  const lease = leaseParameter(head);
  if (!lease.ok) return lease;
  if (lease.value === undefined) return fail('invalid_argument', 'lease is missing; create one with POST /v1/leases');
  return rejectConditions(head.headers) ?? ok({ name: name.value, lease: lease.value });
}

function parseToken({ query }: RequestHead): Parsed<number | null> {
  if (!query.has('token')) return ok(null);
  const text = textParameter(query, 'token');
  if (!text.ok) return text;
  if (!revision.safeParse(text.value).success) return fail('invalid_argument', 'token must be a decimal fencing token');
  // A larger number is a valid token that no lock has.
  return ok(Math.min(Number(text.value), Number.MAX_SAFE_INTEGER));
}

const acquire = defineRoute({
  name: 'lockAcquire',
  method: 'POST',
  path: LOCK_PATH,
  summary: 'Take a lock, in order of arrival',
  query: {
    enc,
    lease: z.string(),
    wait: duration.describe('How long to wait if the lock is held, at most 1h; default: not at all'),
    keep_place: z.boolean().default(false).describe('Stay in the queue after the wait, for a repeated request'),
  },
  body: z.strictObject({
    holder: z.string().optional().describe('Describes the holder; at most 16 KiB'),
    sequence: z.int().min(1).max(0xffff_ffff).optional().describe("Stored in the lock's value, to make that unique"),
  }),
  responses: () => ({ 200: json('The lease holds the lock', acquired) }),
  errors: [
    ...NAME_ERRORS,
    'lease_not_found',
    'lease_full',
    'lock_held',
    'log_protected',
    'read_only',
    'quota_exceeded',
    'outcome_unknown',
  ],
  isLongPoll: true,
  parse(head, { holder = '', sequence = 0 }) {
    const wait = durationParameter(head.query, 'wait', MAX_WAIT_MS, '1h');
    if (!wait.ok) return wait;
    const keepsPlace = flagParameter(head.query, 'keep_place');
    if (!keepsPlace.ok) return keepsPlace;
    if (Buffer.byteLength(holder) > MAX_LOCK_HOLDER_BYTES)
      return fail('invalid_body', `holder: must be at most ${MAX_LOCK_HOLDER_BYTES} bytes`);
    const target = parseTarget(head);
    return target.ok
      ? ok({ ...target.value, holder, sequence, waitMs: wait.value ?? 0, keepsPlace: keepsPlace.value })
      : target;
  },
  permission: ({ name }) => [toWrite(name)],
  async run(kv, request, call) {
    const result = await kv.leases.acquire(request, call.context);
    // A wait also ends when its caller loses access, which is then the error to report.
    const denial = result.ok ? null : call.caller.check([toWrite(request.name)]);
    respondWith(kv, call, denial ?? result, (granted) => ({ token: String(granted) }));
  },
});

const release = defineRoute({
  name: 'lockRelease',
  method: 'DELETE',
  path: LOCK_PATH,
  summary: 'Release a lock, or leave its queue',
  query: {
    enc,
    lease: z.string(),
    token: revision.optional().describe('Release only the acquisition with this fencing token'),
  },
  headers: IDEMPOTENCY_HEADER,
  responses: () => ({ 200: json('The lease neither holds the lock nor waits for it any more', released) }),
  errors: [...NAME_ERRORS, 'lease_not_found', 'lock_not_found', 'conflict', 'outcome_unknown'],
  parse(head) {
    const target = parseTarget(head);
    if (!target.ok) return target;
    const token = parseToken(head);
    if (!token.ok) return token;
    const key = parseIdempotencyKey(head.headers, head.idempotencyScope);
    if (!key.ok) return key;
    const idempotency =
      key.value === null ? null : { key: key.value, fingerprint: releaseFingerprint(target.value.lease, token.value) };
    return ok({ ...target.value, token: token.value, idempotency });
  },
  permission: ({ name }) => [toWrite(name)],
  run: async (kv, target, call) =>
    respondWith(kv, call, await kv.leases.release(target, call.context), (wasHeld) => ({ released: wasHeld })),
});

const describe = defineRoute({
  name: 'lockGet',
  method: 'GET',
  path: LOCK_PATH,
  summary: 'Read the holder of a lock and the number of its waiters',
  query: { enc },
  responses: () => ({ 200: json('The lock', lockState) }),
  errors: [...NAME_ERRORS, 'lock_not_found'],
  parse: parseName,
  permission: (name) => [toRead(name)],
  async run(kv, name, call) {
    respondWith(kv, call, await kv.leases.describeLock(name, call.context), ({ holder, waiters }) => ({
      holder: holder?.description ?? null,
      token: holder && String(holder.token),
      waiters,
    }));
  },
});

export const lockRoutes = [acquire, release, describe, { ...describe, name: 'lockHead', method: 'HEAD' } as const];
