/**
 * Makes a range deletion with an idempotency key safe to repeat. The outcome is recorded before the response is sent.
 * An attempt deletes only revisions that it has read before it found no record, and so none that was written after any
 * attempt's response. That holds whichever shards have the keys by then.
 */
import * as z from 'zod';
import { isProtectedKey } from '../../api/errors.ts';
import type { ApiError, DeleteRangeOutcome, Idempotency, RequestContext } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { ok, type Result } from '../../api/result.ts';
import type { Router } from '../routing/router.ts';

const DUPLICATE: ApiError = { code: 'conflict', detail: 'another attempt has completed the request' };

/** The stored form of an outcome, as JSON. */
const storedOutcome = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('deleted'),
    count: z.int(),
    more: z.boolean(),
    cursor: z
      .object({
        key: z.codec(z.base64(), z.instanceof(Buffer), {
          decode: (text) => Buffer.from(text, 'base64'),
          encode: (key) => key.toString('base64'),
        }),
        hasCounters: z.boolean(),
      })
      .exactOptional(),
  }),
  z.object({
    kind: z.literal('failed'),
    error: z.object({ code: z.enum(['lock_held', 'log_protected']), detail: z.string() }),
  }),
]);

export class OutcomeRecord {
  /** Stores the text unless it is empty. Resolves to the first outcome that was stored, or to null. */
  readonly #exchange: (text: string) => Promise<Result<DeleteRangeOutcome | null>>;
  #first: DeleteRangeOutcome | null = null;

  /**
   * @param start the range's first key, in whose slot the record is kept. A range within one hash tag needs no other shard.
   * @param remaining returns the request's context with the time that is left
   */
  constructor(propose: Router['propose'], start: Buffer, idempotency: Idempotency, remaining: () => RequestContext) {
    const anchor = start.subarray(0, MAX_KEY_BYTES);
    this.#exchange = async (text) => {
      const outcome = await propose(anchor, { kind: 'record_outcome', anchor, idempotency, text }, remaining());
      if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
      const { result } = outcome;
      if (result.kind !== 'recorded') throw new Error(`invariant: record_outcome returned ${result.kind}`);
      return ok(result.text === '' ? null : storedOutcome.parse(JSON.parse(result.text)));
    };
  }

  /** Resolves to null if no attempt has responded yet. */
  async confirmAbsent(): Promise<ApiError | null> {
    const found = await this.#exchange('');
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
  async finish(outcome: DeleteRangeOutcome): Promise<DeleteRangeOutcome> {
    if (this.#first !== null) return this.#first;
    if (outcome.kind === 'failed' && !isProtectedKey(outcome.error)) return outcome;
    const stored = await this.#exchange(
      JSON.stringify(storedOutcome.encode(outcome as z.output<typeof storedOutcome>)),
    );
    if (stored.ok) return stored.value!;
    if (outcome.kind === 'failed' || outcome.count === 0) return { kind: 'failed', error: stored.error };
    const detail = `keys were deleted, but the result could not be recorded (${stored.error.code}); repeat the request`;
    return { kind: 'failed', error: { code: 'outcome_unknown', detail } };
  }
}
