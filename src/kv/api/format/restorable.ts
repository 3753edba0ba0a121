/**
 * Checks that a record of a backup holds only what a client's request could have stored. Checksums do not show that,
 * since the forger of a backup can compute them, and replicas rely on their rows once these are in the log.
 */
import * as z from 'zod';
import { boundedArray, shardId } from '../admin/schemas.ts';
import { INT64_PATTERN } from '../data/counter.ts';
import type { WriteResult } from '../data/keys.ts';
import { LEASE_NAME } from '../data/leases.ts';
import type { Refusal } from '../data/op-traits.ts';
import { isReserved } from '../data/reserved-keys.ts';
import { CONTENT_TYPE, MAX_STEP_KEYS, MAX_TXN_LIST_LENGTH, MAX_VALUE_BYTES } from '../limits/cluster-limits.ts';
import { recordedResult } from './idempotency-codec.ts';
import { isValidReserved } from './lease-codec.ts';
import { stampFault } from './log-stamp.ts';
import type { PageItem } from './page-codec.ts';
import { decodeRecord } from './record-codec.ts';

export type StoredItem = Exclude<PageItem, { kind: 'removed' }>;

/** Leaves room to count further without exceeding the safe integers. */
const MAX_VERSION = 2 ** 52;
/** Above the largest recorded result of a transaction, which has 2.4 MiB if JSON escapes all of its content types. */
const MAX_IDEMPOTENCY_ROW_BYTES = 3 * 1024 * 1024;

const count = z.int().min(0);
const written = { revision: count, version: count };
const result = <Kind extends string, Shape extends z.ZodRawShape>(kind: Kind, shape: Shape) =>
  z.strictObject({ kind: z.literal(kind), ...shape });

/** The fields of each result that a write records for retries. */
const WRITE_RESULTS: Record<Exclude<WriteResult, Refusal>['kind'], z.ZodRawShape> = {
  stored: { created: z.boolean(), ...written },
  deleted: { revision: count },
  incremented: { value: z.string().regex(INT64_PATTERN), ...written, expiresInMs: count.optional() },
  touched: written,
  appended: { position: z.string().regex(INT64_PATTERN), revision: count },
  missing: {},
  granted: { revision: count },
  held: { token: count },
  queued: { untilMs: count },
  dequeued: {},
  precondition_failed: { revision: count.nullable() },
};

const writeResults = (more: z.ZodRawShape) =>
  Object.entries(WRITE_RESULTS).map(([kind, shape]) => result(kind, { ...shape, ...more }));

const stepResult = z.discriminatedUnion('kind', [
  result('found', {
    base64: z.string(),
    contentType: z.string().regex(CONTENT_TYPE),
    ...written,
    expiresInMs: z.number().nullable(),
    lease: z.string().regex(LEASE_NAME).optional(),
    shard: shardId,
  }),
  ...writeResults({ shard: shardId }),
]);

const recorded = z.discriminatedUnion('kind', [
  result('committed', {
    succeeded: z.boolean(),
    // Each put may come with the attachment to its lease.
    results: boundedArray(stepResult, Math.max(2 * MAX_TXN_LIST_LENGTH, MAX_STEP_KEYS.write)),
    positions: boundedArray(z.tuple([count, count])),
  }),
  result('recorded', { text: z.string().min(1) }),
  ...writeResults({}),
]);

/** Describes why a record with valid checksums must not be restored, or returns null. */
export function restoreFault({ kind, key, row }: StoredItem): string | null {
  if (kind === 'idempotency') return hasValidResult(row) ? null : 'an idempotency record with an invalid result';
  const record = decodeRecord(row);
  const { value, contentType, version, lease, stamp, expiresMs } = record;
  if (isReserved(key) && !isValidReserved(key, record)) return 'an invalid record of a lease or lock';
  if (lease !== undefined && !LEASE_NAME.test(lease)) return 'a record with an invalid lease';
  if (stamp !== undefined && stampFault(key, value, stamp, expiresMs > 0) !== null) return 'an invalid record of a log';
  if (value.length > MAX_VALUE_BYTES) return `a value of ${value.length} bytes`;
  if (!CONTENT_TYPE.test(contentType)) return 'a record with an invalid content type';
  return version >= 1 && version <= MAX_VERSION ? null : `a record with the version ${version}`;
}

function hasValidResult(row: Buffer): boolean {
  try {
    return row.length <= MAX_IDEMPOTENCY_ROW_BYTES && z.validate(recorded, recordedResult(row));
  } catch (error) {
    if (error instanceof SyntaxError) return false;
    throw error;
  }
}
