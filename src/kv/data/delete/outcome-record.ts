/**
 * Makes the deletion of a range or a log with an idempotency key safe to repeat. The outcome is recorded before the response is sent.
 * An attempt deletes only revisions that it has read before it found no record, and so none that was written after any
 * attempt's response. That holds whichever shards have the keys by then.
 */
import * as z from 'zod';
import { LEVEL_6 } from '../../../shardctrl/index.ts';
import { isProtectedKey } from '../../api/errors.ts';
import type { ApiError, Idempotency, RequestContext } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import type { Confirm, DeleteListedOptions } from './delete-listed.ts';

const DUPLICATE: ApiError = { code: 'conflict', detail: 'another attempt has completed the request' };

const protectedKey = z.object({ code: z.enum(['lock_held', 'log_protected']), detail: z.string() });

interface Deleted {
  /** The number of deleted keys. */
  readonly count: number;
}

export interface RecordedDeletion<T extends Deleted> {
  /** The first key, in whose slot the record is kept. A deletion within one hash tag thus needs no other shard. */
  readonly start: Buffer;
  readonly idempotency: Idempotency | null | undefined;
  /** Converts a success to and from JSON. */
  readonly schema: z.ZodType<T>;
  /** Returns the request's context with the time that is left. */
  readonly remaining: () => RequestContext;
}

type Options = Pick<DeleteListedOptions, 'propose' | 'requireLevel'>;

/** Runs a deletion, and resolves to its outcome, or to that of an earlier attempt with the same idempotency key. */
export async function deleteOnce<T extends Deleted>(
  { propose, requireLevel }: Options,
  deletion: RecordedDeletion<T>,
  run: (confirm?: Confirm) => Promise<Result<T>>,
): Promise<Result<T>> {
  if (!deletion.idempotency) return run();
  // Not decided in advance: a node that has just started may get its shard map only while it lists the keys.
  const isUpgraded = (): boolean => requireLevel(LEVEL_6, 'record_outcome') === null;
  const record = new OutcomeRecord(propose, deletion, deletion.idempotency);
  const outcome = await run(async () => (isUpgraded() ? record.confirmAbsent() : null));
  return isUpgraded() ? record.finish(outcome) : outcome;
}

class OutcomeRecord<T extends Deleted> {
  /** Stores an outcome unless it is null. Resolves to the first outcome that was stored, or to null. */
  readonly #exchange: (own: Result<T> | null) => Promise<Result<Result<T> | null>>;
  #first: Result<T> | null = null;

  constructor(
    propose: Options['propose'],
    { start, schema, remaining }: RecordedDeletion<T>,
    idempotency: Idempotency,
  ) {
    const anchor = start.subarray(0, MAX_KEY_BYTES);
    const encode = (own: Result<T>): string =>
      JSON.stringify(own.ok ? { value: schema.encode(own.value) } : { error: protectedKey.parse(own.error) });
    const decode = (text: string): Result<T> => {
      const { value, error } = JSON.parse(text);
      return error === undefined ? ok(schema.parse(value)) : { ok: false, error: protectedKey.parse(error) };
    };
    this.#exchange = async (own) => {
      const text = own === null ? '' : encode(own);
      const outcome = await propose(anchor, { kind: 'record_outcome', anchor, idempotency, text }, remaining());
      if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
      const { result } = outcome;
      if (result.kind !== 'recorded') throw new Error(`invariant: record_outcome returned ${result.kind}`);
      return ok(result.text === '' ? null : decode(result.text));
    };
  }

  /** Resolves to null if no attempt has responded yet. */
  async confirmAbsent(): Promise<ApiError | null> {
    const found = await this.#exchange(null);
    if (found.ok) {
      this.#first = found.value;
      return found.value === null ? null : DUPLICATE;
    }
    // A lookup changes nothing, even if its own outcome is unknown.
    const { code, shard } = found.error;
    return code === 'outcome_unknown'
      ? { ...found.error, code: 'unavailable', detail: `shard ${shard} did not look up the Idempotency-Key in time` }
      : found.error;
  }

  /** Records this attempt's outcome, unless it asks for a retry. Resolves to what the client must get. */
  async finish(outcome: Result<T>): Promise<Result<T>> {
    if (this.#first !== null) return this.#first;
    if (!outcome.ok && !isProtectedKey(outcome.error)) return outcome;
    const stored = await this.#exchange(outcome);
    if (stored.ok) return stored.value!;
    if (!outcome.ok || outcome.value.count === 0) return stored;
    const detail = `keys were deleted, but the result could not be recorded (${stored.error.code}); repeat the request`;
    return fail('outcome_unknown', detail);
  }
}
