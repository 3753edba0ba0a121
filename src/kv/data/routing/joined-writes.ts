/**
 * Routes the writes of a batch as one operation per shard, which becomes one log entry. An election or a busy leader
 * makes the router retry it as a whole. A write is routed by itself only if it fares differently from the others: its
 * slot has moved, its key is locked, the shard refuses new data but not deletions, or only it is safe to repeat.
 */
import type { Clock, GroupId } from '../../../raft/index.ts';
import { shardName, slotOfKey } from '../../../shardctrl/index.ts';
import { isRefusal, refusalError } from '../../api/data/op-traits.ts';
import type { ApiError, KvOutcome, KvWrite, RequestContext } from '../../api/index.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { encodeCommand, isWriteResult, type KvResult, levelOfCommand } from '../../storage/store/index.ts';
import { type CommandOutcome, Operation, type Outcome } from './operation.ts';
import { withCounter, writeOutcome } from './outcomes.ts';

interface Write {
  readonly request: KvWrite;
  readonly done: (outcome: KvOutcome) => void;
  /** The write has been routed by itself, so its outcome no longer comes from the batch. */
  isDetached: boolean;
}

/** The writes of one operation. */
interface Part {
  readonly writes: readonly Write[];
  /** The writes that follow once these have ended. */
  readonly waiting?: readonly Write[];
  /** The operation that all of them were a part of, and whether one of its attempts may have applied them. */
  readonly earlier?: Operation;
  readonly mayBeApplied?: boolean;
}

interface JoinedWritesOptions {
  readonly clock: Pick<Clock, 'monotonicMs' | 'wallMs'>;
  readonly maps: Pick<ShardMapCache, 'ownerOf' | 'level'>;
  readonly start: (operation: Operation) => void;
}

/** Collects the writes that one batch starts during the current event. They have the same deadline. */
export class JoinedWrites {
  readonly #options: JoinedWritesOptions;
  readonly #groups = new Map<GroupId, Write[]>();

  constructor(options: JoinedWritesOptions) {
    this.#options = options;
  }

  add(request: KvWrite, context: RequestContext, done: Write['done']): void {
    const { maps } = this.#options;
    if (levelOfCommand(request) > maps.level)
      return this.#start({ writes: [{ request, done, isDetached: false }] }, context);
    if (this.#groups.size === 0) void Promise.resolve().then(() => this.#flush(context));
    const shard = maps.ownerOf(slotOfKey(request.key));
    const write = { request, done, isDetached: false };
    if (!this.#groups.get(shard)?.push(write)) this.#groups.set(shard, [write]);
  }

  #flush(context: RequestContext): void {
    const groups = [...this.#groups.values()];
    this.#groups.clear();
    for (const writes of groups) this.#start({ writes }, context);
  }

  #start({ writes, waiting = [], earlier, mayBeApplied = false }: Part, context: RequestContext): void {
    const { clock, start } = this.#options;
    const { request, done } = writes[0]!;
    let operation: Operation;
    if (writes.length === 1 && waiting.length === 0) {
      operation = new Operation(request, context, encodeCommand(request, 0), clock, done as (outcome: Outcome) => void);
    } else {
      const command = encodeCommand({ kind: 'batch', writes: writes.map((write) => write.request) }, 0);
      const repeatable = writes.filter((write) => isRepeatable(write.request, context));
      const batch = {
        kind: 'batch',
        key: request.key,
        writes: writes.length,
        isIdempotent: repeatable.length === writes.length,
        retryPart: () => this.#startSingly(repeatable, operation, true),
      } as const;
      operation = new Operation(batch, context, command, clock, (outcome) => {
        const ended = outcome as CommandOutcome;
        if (ended.kind === 'applied') return this.#onApplied(operation, ended, writes.concat(waiting));
        this.#onFailed(operation, ended.error, writes);
        this.#startSingly(waiting, operation, mayBeApplied);
      });
    }
    if (earlier !== undefined) operation.continueFrom(earlier, mayBeApplied);
    start(operation);
  }

  #onApplied(earlier: Operation, { result, shard }: CommandOutcome & { kind: 'applied' }, writes: Write[]): void {
    if (result.kind !== 'batched') throw new Error(`invariant: a batch returned ${result.kind}`);
    const { results } = result;
    // The attempt that has responded is one of these.
    const mayBeApplied = earlier.maybeApplied > 1;
    results.forEach((own, i) => {
      const write = writes[i]!;
      if (write.isDetached) return;
      const outcome = outcomeOf(write.request, own, shard, mayBeApplied);
      if (outcome === null) this.#startSingly([write], earlier, mayBeApplied);
      else write.done(outcome);
    });
    const rest = writes.slice(results.length).filter(({ isDetached }) => !isDetached);
    if (rest.length === 0 || results.length === 0) return this.#startSingly(rest, earlier, mayBeApplied);
    // The shard ends a batch early at large records, so that other requests wait for one entry at most. Sending all of
    // the rest each time would put most values into the log many times.
    const waiting = rest.splice(2 * results.length);
    this.#start({ writes: rest, waiting, earlier, mayBeApplied }, earlier.context);
  }

  #onFailed(operation: Operation, error: ApiError, writes: readonly Write[]): void {
    const mayBeApplied = operation.maybeApplied > 0;
    const hasTime = this.#options.clock.monotonicMs() < operation.deadlineMs;
    for (const write of writes) {
      const { request, done, isDetached } = write;
      if (hasTime && (!mayBeApplied || isRepeatable(request, operation.context)))
        this.#startSingly([write], operation, mayBeApplied);
      else if (!isDetached)
        done({ kind: 'failed', error: 'slot' in error ? { ...error, slot: slotOfKey(request.key) } : error });
    }
  }

  #startSingly(writes: readonly Write[], earlier: Operation, mayBeApplied: boolean): void {
    for (const write of writes) {
      if (write.isDetached) continue;
      write.isDetached = true;
      this.#start({ writes: [write], earlier, mayBeApplied }, earlier.context);
    }
  }
}

const isRepeatable = (request: KvWrite, context: RequestContext): boolean =>
  request.idempotency !== null || context.isRepeatable === true;

/** Returns null if the write must be routed by itself. A refusal says nothing about an earlier attempt. */
function outcomeOf(request: KvWrite, result: KvResult, shard: GroupId, mayBeApplied: boolean): KvOutcome | null {
  if (!isRefusal(result)) return isWriteResult(result) ? writeOutcome(result, shard) : null;
  return mayBeApplied ? null : { kind: 'failed', error: withCounter(refusalError(result, shardName(shard)), request) };
}
