/**
 * Deletes keys that have been listed: for a range deletion, FLUSHDB and the trimming of a log. Each shard gets
 * `delete_keys` commands for its keys. Only the keys that these leave over are routed one by one.
 *
 * An attempt can be delayed until after the response, and must then not delete a newer value. So each deletion names the
 * revision that was listed, which is cheaper than an idempotency key. See "Range deletion" in docs/design/routing.md.
 */

import { Mutex } from '../../../mutex.ts';
import type { Clock } from '../../../raft/index.ts';
import { LEVEL_6, shardName } from '../../../shardctrl/index.ts';
import { ANY_REVISION } from '../../api/data/keys.ts';
import { isRefusal, refusalError } from '../../api/data/op-traits.ts';
import { newIdempotency } from '../../api/data/own-idempotency.ts';
import type {
  ApiError,
  Idempotency,
  KeyRevision,
  KvOutcome,
  KvService,
  ListedDeletion,
  RequestContext,
} from '../../api/index.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { deleteAtRevision } from '../../storage/store/index.ts';
import type { Router } from '../routing/router.ts';

export interface DeleteListedOptions extends Pick<KvService, 'batch' | 'reserve' | 'shardOf' | 'requireLevel'> {
  readonly clock: Clock;
  readonly propose: Router['propose'];
  readonly isAudited: (key: Buffer) => boolean;
  readonly randomBytes: (length: number) => Buffer;
}

/** Resolves to null if the revisions that have been read so far may be deleted, and otherwise to the reason. */
export type Confirm = () => Promise<ApiError | null>;

/** Covers a read and a commit on a busy cluster. A reservation normally ends much earlier, with its write. */
const RESERVATION_MS = 500;
/** The keys that one deletion has in flight, on all shards together. Another client's write may wait for all of them. */
const KEYS_IN_FLIGHT = { total: 256, minPerShard: 64 };
/** A command that ends after so few keys has met values near the limit on their size. */
const FEW_KEYS = 2;
const NOT_ATTEMPTED: ApiError = { code: 'unavailable', detail: 'not attempted: earlier keys used up the timeout' };

/**
 * @param items at most `MAX_BATCH_OPS`
 * @param confirm is called between each reading of revisions and their deletion
 */
export async function deleteListed(
  options: DeleteListedOptions,
  items: readonly KeyRevision[],
  context: RequestContext,
  confirm?: Confirm,
): Promise<ListedDeletion> {
  const deletion = new Deletion(options, context);
  if (items.length > 0) await deletion.run(items, confirm);
  return { count: deletion.count, left: deletion.left.sort((a, b) => a.key.compare(b.key)) };
}

class Deletion {
  count = 0;
  readonly left: ListedDeletion['left'][number][] = [];
  /** The keys that have been written since they were listed. */
  readonly #changed: KeyRevision[] = [];
  readonly #options: DeleteListedOptions;
  readonly #request: RequestContext;
  readonly #deadline: Deadline;
  /** Shards with the largest values take turns, because their commands cannot be made smaller. */
  readonly #turns = new Mutex();

  constructor(options: DeleteListedOptions, context: RequestContext) {
    this.#options = options;
    this.#request = context;
    this.#deadline = new Deadline(options.clock, context.timeoutMs, context.isCancelled);
  }

  /** The request's context, with the time that is left. */
  get #context(): Parameters<KvService['batch']>[1] {
    const timeoutMs = this.#deadline.limit(this.#request.timeoutMs);
    return { ...this.#request, timeoutMs, isRepeatable: true, isUnordered: true };
  }

  async run(items: readonly KeyRevision[], confirm?: Confirm): Promise<void> {
    const { requireLevel, isAudited, shardOf } = this.#options;
    const refusal = await confirm?.();
    if (refusal) return this.#leave(items, refusal);
    const hasCommand = requireLevel(LEVEL_6, 'delete_keys') === null;
    // A repeated command does not tell which keys its first attempt has deleted, but the audit must record each.
    const groups = Map.groupBy(items, ({ key }) => (hasCommand && !isAudited(key) ? shardOf(key) : 'single'));
    const size = Math.max(KEYS_IN_FLIGHT.minPerShard, Math.floor(KEYS_IN_FLIGHT.total / groups.size));
    await Promise.all(
      [...groups].map(([shard, group]) =>
        shard === 'single' ? this.#deleteEach(group) : this.#deleteOnShard(group, size),
      ),
    );
    // Otherwise a key that is written all the time, such as a counter, would keep its old contents.
    const changed = this.#changed.splice(0);
    if (changed.length > 0) await (confirm ? this.#deleteReserved(changed, confirm) : this.#deleteAnyRevision(changed));
  }

  /** A command has `size` keys, and ends early at large values. The next is sent only then, so that other writes wait for one at most. */
  async #deleteOnShard(items: readonly KeyRevision[], size: number): Promise<void> {
    const skipped: KeyRevision[] = [];
    let lastCount = size;
    for (let done = 0; done < items.length;) {
      const rest = items.slice(done);
      const writes = rest.slice(0, size).map(({ key, revision }) => deleteAtRevision(key, revision));
      const send = async () =>
        // A command that is cut off by the timeout would make the outcome of the whole request unknown.
        done > 0 && this.#deadline.isExpired(this.#request.timeoutMs / 2)
          ? null
          : this.#options.propose(rest[0]!.key, { kind: 'delete_keys', writes }, this.#context);
      const outcome = await (lastCount <= FEW_KEYS ? this.#turns.run(send) : send());
      if (outcome === null) {
        this.#leave(rest, NOT_ATTEMPTED);
        break;
      }
      if (outcome.kind === 'failed') return this.#leave([...skipped, ...rest], outcome.error);
      if (outcome.result.kind !== 'batched') throw new Error(`invariant: delete_keys returned ${outcome.result.kind}`);
      const { results } = outcome.result;
      for (const [i, result] of results.entries()) {
        if (result.kind === 'not_serving' || result.kind === 'blocked') skipped.push(rest[i]!);
        else if (isRefusal(result)) this.#leave([rest[i]!], refusalError(result, shardName(outcome.shard)));
        else this.#settle(rest[i]!, result);
      }
      done += results.length;
      lastCount = results.length;
    }
    // A single delete waits for a transaction's lock, and follows its slot to another shard.
    if (skipped.length > 0) await this.#deleteEach(skipped);
  }

  async #deleteEach(items: readonly KeyRevision[], idempotency: Idempotency | null = null): Promise<void> {
    const requests = items.map(({ key, revision }) => ({ ...deleteAtRevision(key, revision), idempotency }));
    this.#settleAll(items, await this.#options.batch(requests, this.#context));
  }

  async #deleteAnyRevision(items: readonly KeyRevision[]): Promise<void> {
    const idempotency = newIdempotency(this.#options.randomBytes);
    const requests = items.map(
      ({ key }) => ({ kind: 'delete', key, condition: { kind: 'none' }, idempotency }) as const,
    );
    this.#settleAll(items, await this.#options.batch(requests, this.#context));
  }

  /** Reads the revisions again and deletes those, while other writes to the keys wait. */
  async #deleteReserved(items: readonly KeyRevision[], confirm: Confirm): Promise<void> {
    const { reserve, batch } = this.#options;
    const idempotency = newIdempotency(this.#options.randomBytes);
    const keys = items.map(({ key }) => key);
    const request = { keys, idempotencyKey: idempotency.key, durationMs: RESERVATION_MS, isOnAllShards: false };
    const reservation = await reserve(request, this.#context);
    try {
      const get = {
        kind: 'get',
        consistency: 'linearizable',
        maxStalenessMs: null,
        knownRevision: ANY_REVISION,
      } as const;
      const outcomes = await batch(
        keys.map((key) => ({ ...get, key })),
        this.#context,
      );
      const current = outcomes.flatMap((outcome, i) => {
        if (outcome.kind === 'failed') this.#leave([items[i]!], outcome.error);
        return outcome.kind === 'found' ? { key: keys[i]!, revision: outcome.revision } : [];
      });
      const refusal = await confirm();
      if (refusal) this.#leave(current, refusal);
      else await this.#deleteEach(current, idempotency);
    } finally {
      reservation.release();
    }
  }

  #settleAll(items: readonly KeyRevision[], outcomes: readonly KvOutcome[]): void {
    for (const [i, outcome] of outcomes.entries()) {
      if (outcome.kind === 'failed') this.#leave([items[i]!], outcome.error);
      else this.#settle(items[i]!, outcome);
    }
  }

  #settle(item: KeyRevision, result: { readonly kind: string; readonly revision?: number | null }): void {
    if (result.kind === 'deleted') this.count++;
    else if (result.kind === 'precondition_failed' && result.revision !== null) this.#changed.push(item);
  }

  #leave(items: readonly KeyRevision[], error: ApiError): void {
    for (const { key, revision } of items) this.left.push({ key, revision, error });
  }
}
