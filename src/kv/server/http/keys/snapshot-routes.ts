/** The routes of `/v1/snapshots`, which open a snapshot without listing it, keep it, and release it. */
import * as z from 'zod';
import { component } from '../../../api/admin/schemas.ts';
import { type Principal, permits, toRead } from '../../../api/auth/access.ts';
import { boundedRange, isEmptyRange } from '../../../api/data/key-range.ts';
import type { KeyRange } from '../../../api/index.ts';
import { defineRoute, type RequestHead, SNAPSHOT_PATH, SNAPSHOT_PREFIX } from '../data/route.ts';
import { respondWith } from '../leases/lease-request.ts';
import { BOUNDS_QUERY, json } from '../server/openapi-parts.ts';
import { parseBounds } from './list-request.ts';
import { parseSnapshotId } from './request.ts';

/** Every write is compared with the ranges while a snapshot is opened, so many are replaced by one that covers them. */
const MAX_RANGES = 32;

const snapshot = component('Snapshot', { snapshot: z.string().describe('For the parameter `snapshot` of reads') });

/**
 * Returns the parts of a range that the caller may read. Opening a snapshot can delay writes, so it must not reach other
 * applications' keys, and a read-only transaction over several of the caller's prefixes must still get one.
 */
function readableParts(range: KeyRange, principal: Principal): KeyRange[] {
  if (principal.allows(toRead(range))) return [range];
  const parts = principal.grants
    .filter(({ access }) => permits(access, 'read'))
    .map(({ prefix, prefix_encoding }) =>
      boundedRange({ prefix: Buffer.from(prefix, prefix_encoding), start: range.start, end: range.end ?? undefined }),
    )
    .filter((part) => !isEmptyRange(part));
  if (parts.length <= MAX_RANGES) return parts;
  const ends = parts.flatMap(({ end }) => end ?? []).sort(Buffer.compare);
  const start = parts.map((part) => part.start).sort(Buffer.compare)[0]!;
  return [{ start, end: ends.length < parts.length ? null : ends.at(-1)! }];
}

const open = defineRoute({
  name: 'snapshotOpen',
  method: 'POST',
  path: '/v1/snapshots',
  summary: 'Open a snapshot of the keys in a range that the caller may read',
  query: BOUNDS_QUERY,
  body: z.strictObject({}, 'the body must be empty; prefix, start and end are query parameters'),
  responses: () => ({ 201: json('Opened', snapshot) }),
  errors: ['invalid_key', 'key_too_large', 'upgrade_required'],
  parse: ({ query }) => parseBounds(query),
  permission: () => ['keys'],
  async run(kv, range, call) {
    const { caller, context } = call;
    const ranges = readableParts(range, caller.principal!);
    const denial = ranges.length === 0 ? caller.check([toRead(range)]) : null;
    const opened =
      denial ?? (await kv.snapshots.open({ ranges, owner: caller.idempotencyScope, isHeld: true }, context));
    respondWith(kv, call, opened, (id) => ({ snapshot: id }), 201);
  },
});

/** What the routes of one snapshot share. */
const ofSnapshot = {
  query: {},
  parse: ({ target }: RequestHead) => parseSnapshotId(target.slice(SNAPSHOT_PREFIX.length).split(/[/?]/, 1)[0]!),
  permission: () => ['keys'] as const,
};

const renew = defineRoute({
  ...ofSnapshot,
  name: 'snapshotRenew',
  method: 'POST',
  path: `${SNAPSHOT_PATH}/renew`,
  summary: 'Keep a snapshot that is not being read',
  responses: () => ({ 200: json('Renewed', snapshot) }),
  errors: ['snapshot_expired'],
  run: async (kv, id, call) =>
    respondWith(kv, call, await kv.snapshots.renew(id, call.context), () => ({ snapshot: id })),
});

const release = defineRoute({
  ...ofSnapshot,
  name: 'snapshotRelease',
  method: 'DELETE',
  path: SNAPSHOT_PATH,
  summary: 'Release a snapshot that this token has opened',
  responses: () => ({ 200: json('Released, now or earlier', snapshot) }),
  errors: [],
  run: async (kv, id, call) =>
    respondWith(kv, call, await kv.snapshots.release(id, call.caller.idempotencyScope, call.context), () => ({
      snapshot: id,
    })),
});

export const snapshotRoutes = [open, renew, release];
