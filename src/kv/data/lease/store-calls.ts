/** The reads and writes from which leases and locks are built. All steps of a request share its deadline. */

import type { Clock } from '../../../raft/index.ts';
import { newIdempotency } from '../../api/data/own-idempotency.ts';
import type {
  Idempotency,
  KvOutcome,
  KvRequest,
  KvService,
  RequestContext,
  Session,
  TxnOutcome,
  TxnRequest,
} from '../../api/index.ts';
import { ok, type Result } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';

const PEEK_MS = 20;

export type Found = Extract<KvOutcome, { kind: 'found' }>;

export interface StoreOptions {
  readonly clock: Clock;
  /** The router's own methods, which do not attach keys to leases. */
  readonly kv: Pick<KvService, 'execute' | 'transact'>;
  readonly shardOf: KvService['shardOf'];
  readonly randomBytes: (length: number) => Buffer;
}

export const UNCONDITIONAL = { condition: { kind: 'none' }, idempotency: null } as const;
export const EMPTY_PUT = {
  ...UNCONDITIONAL,
  kind: 'put',
  value: Buffer.alloc(0),
  contentType: 'application/octet-stream',
} as const;

/**
 * The context of the work that no client has asked for. Each of its writes names what it ends, so it may be late. With
 * a deadline, a deletion that takes longer than its timeout would be aborted every time.
 */
export const background = (timeoutMs: number): RequestContext => ({
  timeoutMs,
  noForward: false,
  requestId: 'lease',
  mayApplyLate: true,
});

/** A session for work that several requests share. It only reports the positions of the replicas. */
export const observingSession = (observe: Session['observe']): Session => ({
  observe,
  requiredIndex: () => null,
  token: () => null,
});

export class StoreCalls {
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly #options: StoreOptions;

  constructor(options: StoreOptions, context: RequestContext) {
    this.#options = options;
    this.context = context;
    this.deadline = new Deadline(options.clock, context.timeoutMs, context.isCancelled);
  }

  /** The steps go to several shards, so they are forwarded unless `more` says otherwise. */
  #step(more?: Partial<RequestContext>): RequestContext {
    return { ...this.context, noForward: false, timeoutMs: this.deadline.limit(this.context.timeoutMs), ...more };
  }

  newIdempotency(): Idempotency {
    return newIdempotency(this.#options.randomBytes);
  }

  execute(request: KvRequest, more?: Partial<RequestContext>): Promise<KvOutcome> {
    return new Promise((resolve) => this.#options.kv.execute(request, this.#step(more), resolve));
  }

  transact(txn: Partial<TxnRequest>, more?: Partial<RequestContext>): Promise<TxnOutcome> {
    return this.#options.kv.transact(
      { compare: [], success: [], failure: [], idempotency: null, ...txn },
      this.#step(more),
    );
  }

  /** Reads linearizably. The value is null if the key does not exist. */
  async get(key: Buffer): Promise<Result<Found | null>> {
    const outcome = await this.execute({ kind: 'get', key, consistency: 'linearizable', maxStalenessMs: null });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    return ok(outcome.kind === 'found' ? outcome : null);
  }

  /** Reads from this node's replica, which may be behind. Returns null also if that gives no prompt result. */
  async peek(key: Buffer): Promise<Found | null> {
    const request = { kind: 'get', key, consistency: 'stale', maxStalenessMs: null } as const;
    const outcome = await this.execute(request, {
      noForward: true,
      staysInWorker: true,
      timeoutMs: this.deadline.limit(PEEK_MS),
    });
    return outcome.kind === 'found' ? outcome : null;
  }
}

/** Runs `work` on every item, on at most `concurrency` at a time. */
export async function forEachLimited<T>(
  items: readonly T[],
  concurrency: number,
  work: (item: T) => Promise<void>,
): Promise<void> {
  const queue = items.values();
  const worker = async (): Promise<void> => {
    for (const item of queue) await work(item);
  };
  await Promise.all(Array.from({ length: Math.min(concurrency, items.length) }, worker));
}
