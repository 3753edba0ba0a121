/** Read-modify-write with optimistic concurrency. */
import { abortable } from '../abort.ts';
import { CALL_OPTIONS, type KeyInput, type OptionTypes, toBuffer, type ValueInput } from '../arguments.ts';
import { OptimisticCall, resolverOf } from '../calls/optimistic-call.ts';
import type { ClientContext } from '../context.ts';
import { clusterReplaced, hasCode, OutcomeUnknown } from '../errors.ts';
import type { GetResult, PutOptions, UpdateOptions, UpdateResult } from '../types.ts';
import { VALUE_OPTIONS } from './key-calls.ts';
import type { KeyClient } from './key-client.ts';
import { checkNotLock } from './lock-keys.ts';
import { operations, setsExpiry } from './operations.ts';

/** Computes a new value from the current one, which is undefined if the key does not exist. */
export type Updater<From, To = From> = (current: From | undefined) => To | Promise<To>;

export const UPDATE_OPTIONS: OptionTypes<UpdateOptions> = { ...VALUE_OPTIONS, ...CALL_OPTIONS };

/** Returns the options of a put that replaces exactly `current`, and by default keeps its expiry and content type. */
function replacing(current: GetResult | null, options: UpdateOptions): PutOptions {
  if (current === null) return { ...options, ifNoneMatch: '*' };
  const { contentType = current.contentType } = options;
  return { ...options, ttl: setsExpiry(options) ? options.ttl : 'keep', contentType, ifMatch: current.revision };
}

export async function update(
  context: ClientContext,
  client: KeyClient,
  key: KeyInput,
  updater: Updater<Buffer, ValueInput>,
  options: UpdateOptions,
): Promise<UpdateResult<Buffer>> {
  // Rejects an invalid expiry before the key is read and the updater runs.
  const name = operations.put(key, '', options).key;
  const { timeoutMs, signal } = options;
  return new OptimisticCall(context, options).run<UpdateResult<Buffer>>(async () => {
    const current = await client.get(key, { timeoutMs, signal });
    checkNotLock(context, 'put', name, current);
    const { moved } = context.identity;
    const value = await abortable(Promise.resolve(updater(current?.value)), signal);
    const commit = async () => {
      try {
        if (moved.aborted) throw clusterReplaced();
        // The write gets the full timeout: cutting it short would turn a conflict into an unknown outcome.
        return { result: { ...(await client.put(key, value, replacing(current, options))), value: toBuffer(value) } };
      } catch (error) {
        const isOutdated = hasCode(error, 'precondition_failed') || (moved.aborted && hasCode(error, 'wrong_cluster'));
        if (isOutdated) return { conflict: error };
        if (!(error instanceof OutcomeUnknown)) throw error;
        const resolve = resolverOf(context, error, () => true);
        throw new OutcomeUnknown(error.detail, error.idempotencyKey, resolve);
      }
    };
    return { keys: new Map([[name.toString('latin1'), 'update']]), commit };
  });
}
