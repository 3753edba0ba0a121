/** Builds commands for tests. */

import type { Condition, DeleteCommand, Idempotency, PutCommand } from '../../../../../src/kv/api/data/keys.ts';
import { IDEMPOTENCY_SWEEP_MS } from '../../../../../src/kv/storage/store/commands/idempotency-scans.ts';
import { RETRY_PERIOD_MS, type TxnPart } from '../../../../../src/kv/storage/store/index.ts';
import { ALL_SLOTS, type SlotRanges } from '../../../../../src/shardctrl/index.ts';

export const EVERYTHING: SlotRanges = ALL_SLOTS;

/** By this time after its write, the sweep has come across an expired idempotency record. */
export const SWEPT_MS = RETRY_PERIOD_MS + IDEMPOTENCY_SWEEP_MS;

interface Options {
  readonly condition?: Condition;
  readonly idempotency?: Idempotency;
  readonly ttlMs?: number;
  readonly contentType?: string;
}

export const put = (key: string, value: string, options: Options = {}): PutCommand => ({
  kind: 'put',
  key: Buffer.from(key),
  value: Buffer.from(value),
  contentType: options.contentType ?? 'application/octet-stream',
  ttlMs: options.ttlMs ?? 0,
  condition: options.condition ?? { kind: 'none' },
  idempotency: options.idempotency ?? null,
});

export const del = (key: string, options: Options = {}): DeleteCommand => ({
  kind: 'delete',
  key: Buffer.from(key),
  condition: options.condition ?? { kind: 'none' },
  idempotency: options.idempotency ?? null,
});

/** An idempotency key with a fingerprint made of one byte. */
export const idempotencyOf = (key: string, request: number): Idempotency => ({
  key,
  fingerprint: Buffer.alloc(16, request),
});

/** A transaction without comparisons. */
export const part = (success: TxnPart['success']): TxnPart => ({
  compare: [],
  success,
  failure: [],
  idempotency: null,
  startedMs: 0,
});
