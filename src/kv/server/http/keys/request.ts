/** Parses the URL and headers of requests to `/v1/kv/{key}`. */

import { logNameFault } from '../../../api/data/log-keys.ts';
import { OP_METHODS } from '../../../api/data/op-traits.ts';
import { SNAPSHOT_ID } from '../../../api/data/snapshots.ts';
import type { Condition, GetRequest, KvWrite, OpName, ReadMode } from '../../../api/index.ts';
import { MAX_DURATION_MS, MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { KEY_PREFIX, type RequestHead } from '../data/route.ts';
import { leaseParameter } from '../leases/lease-request.ts';
import {
  durationParameter,
  encodingParameter,
  type Parsed,
  pathEnd,
  type Query,
  textParameter,
} from '../server/query.ts';
import { headerText, parseCondition, parseContentType, parseIdempotencyKey } from '../server/request-headers.ts';
import { type ExpiringWrite, type Lifetime, parseExpiry } from './expiry.ts';
import { withIdempotency } from './fingerprint.ts';
import { INCREMENT_FIELDS, type IncrementInput, parseIncrement } from './increment.ts';
import { decodeKey, type KeyDecoding } from './key-text.ts';

const KEY_LITERAL = { plusIsSpace: false, base64url: false, what: 'the key', bytesMax: MAX_KEY_BYTES };
const KEY_BASE64URL = { ...KEY_LITERAL, base64url: true };

export function parsePathKey({ target, query }: RequestHead, prefix = KEY_PREFIX): KeyDecoding {
  const base64url = encodingParameter(query);
  if (!base64url.ok) return base64url;
  const decoded = decodeKey(target, prefix.length, pathEnd(target), base64url.value ? KEY_BASE64URL : KEY_LITERAL);
  if (decoded.ok && decoded.key.length === 0)
    return fail('invalid_key', 'the key is empty; it must be 1 to 1,024 bytes');
  return decoded;
}

export const LINEARIZABLE: ReadMode = { consistency: 'linearizable', maxStalenessMs: null };

export function parseReadMode(query: Query): Parsed<ReadMode> {
  if (query.size === 0) return ok(LINEARIZABLE);
  const level = textParameter(query, 'consistency');
  if (!level.ok) return level;
  const staleness = durationParameter(query, 'max_staleness', MAX_DURATION_MS, '36500d');
  if (!staleness.ok) return staleness;
  const consistency = level.value ?? 'linearizable';
  if (consistency !== 'linearizable' && consistency !== 'session' && consistency !== 'stale') {
    return fail('invalid_argument', 'consistency must be linearizable, session or stale');
  }
  if (staleness.value !== null && consistency !== 'stale') {
    return fail('invalid_argument', 'max_staleness requires consistency=stale');
  }
  return ok({ consistency, maxStalenessMs: staleness.value });
}

export const parseSnapshotId = (text: string): Parsed<string> =>
  SNAPSHOT_ID.test(text) ? ok(text) : fail('invalid_argument', 'snapshot is not the id of a snapshot');

export const SNAPSHOT_MODE = fail('invalid_argument', 'a snapshot cannot be combined with consistency or atomic=false');

export interface ReadHead {
  readonly request: GetRequest;
  readonly ifNoneMatch: string | undefined;
  readonly snapshot: string | undefined;
}

export function parseRead(head: RequestHead): Parsed<ReadHead> {
  const decoded = parsePathKey(head);
  if (!decoded.ok) return decoded;
  const mode = parseReadMode(head.query);
  if (!mode.ok) return mode;
  if (head.headers['if-match'] !== undefined) {
    return fail('invalid_argument', 'If-Match applies only to writes; use If-None-Match for reads');
  }
  const { consistency, maxStalenessMs } = mode.value;
  const request: GetRequest = { kind: 'get', key: decoded.key, consistency, maxStalenessMs };
  const snapshot = head.query.has('snapshot') ? parseSnapshotId(head.query.get('snapshot') ?? '') : undefined;
  if (snapshot?.ok === false) return snapshot;
  if (snapshot !== undefined && consistency !== 'linearizable') return SNAPSHOT_MODE;
  return ok({ request, ifNoneMatch: headerText(head.headers, 'if-none-match'), snapshot: snapshot?.value });
}

export interface WriteHead {
  readonly key: Buffer;
  readonly condition: Condition;
  readonly idempotencyKey: string | null;
  readonly contentType: string;
  readonly expiry: Lifetime;
}

export function parseWrite(head: RequestHead, kind: ExpiringWrite = 'put'): Parsed<WriteHead> {
  const decoded = parsePathKey(head);
  if (!decoded.ok) return decoded;
  const ttl = textParameter(head.query, 'ttl');
  if (!ttl.ok) return ttl;
  const expiresAt = textParameter(head.query, 'expires_at');
  if (!expiresAt.ok) return expiresAt;
  const lease = leaseParameter(head);
  if (!lease.ok) return lease;
  const expiry = parseExpiry(kind, ttl.value, expiresAt.value, null, lease.value);
  if (!expiry.ok) return expiry;
  const condition = parseCondition(head.headers);
  if (!condition.ok) return condition;
  const idempotencyKey = parseIdempotencyKey(head.headers, head.idempotencyScope);
  if (!idempotencyKey.ok) return idempotencyKey;
  // Generated clients always send the one Content-Type that the OpenAPI document names, so a parameter overrides it.
  const override = textParameter(head.query, 'content_type');
  if (!override.ok) return override;
  const contentType = parseContentType(override.value ?? headerText(head.headers, 'content-type'));
  if (!contentType.ok) return contentType;
  return ok({
    key: decoded.key,
    condition: condition.value,
    idempotencyKey: idempotencyKey.value,
    contentType: contentType.value,
    expiry: expiry.value,
  });
}

type UpdateOp = { [Op in OpName]: (typeof OP_METHODS)[Op] extends 'POST' ? Op : never }[OpName];

export const UPDATE_OPS = Object.keys(OP_METHODS).filter((op): op is UpdateOp => OP_METHODS[op as OpName] === 'POST');

export function parseAppend(head: RequestHead): Parsed<WriteHead> {
  const parsed = parseWrite(head, 'append');
  const fault = parsed.ok ? logNameFault(parsed.value.key) : null;
  return fault === null ? parsed : fail(fault.code, fault.detail);
}

/** Parses a POST without a value, whose `op` parameter selects the kind of write. */
export function parseUpdate(head: RequestHead): Parsed<KvWrite> {
  const kind = UPDATE_OPS.find((op) => op === head.query.get('op'));
  if (kind === undefined || kind === 'append') {
    return fail('invalid_argument', `op must be one of ${UPDATE_OPS.join(', ')}; use PUT to store a value`);
  }
  const parsed = parseWrite(head, kind);
  if (!parsed.ok) return parsed;
  const input: IncrementInput = {};
  for (const name of INCREMENT_FIELDS) {
    const text = textParameter(head.query, name);
    if (!text.ok) return text;
    if (kind !== 'incr' && text.value !== null) return fail('invalid_argument', `${name} requires op=incr`);
    input[name] = text.value ?? undefined;
  }
  const { key, expiry, condition, idempotencyKey } = parsed.value;
  switch (kind) {
    case 'touch':
      return ok(withIdempotency({ kind, key, condition, idempotency: null, ...expiry }, idempotencyKey));
    case 'incr': {
      const increment = parseIncrement(input, null);
      if (!increment.ok) return increment;
      const write = { kind, key, condition, idempotency: null, ...increment.value, ...expiry };
      return ok(withIdempotency(write, idempotencyKey));
    }
  }
}
