/**
 * Paces the attempts of one call to other nodes. The caller writes the loop, and chooses the nodes and the results that
 * end it:
 *
 *   const retry = new Retry(options, deadline, policy);
 *   do {
 *     const result = await retry.request(node, method, () => request);
 *     if (result.kind === 'reply') return result.value;
 *   } while (await retry.again());
 */
import type { Clock, NodeId } from '../../../raft/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Deadline } from './deadline.ts';
import { ERROR_BACKOFF_MS, type Rpc, type RpcResult } from './rpc.ts';
import type { RpcMethod } from './typed-rpc.ts';

/** A growing delay is this share of the time spent so far, so it lengthens a call by at most that share. */
const DELAY_SHARE = 0.1;

/** With `leavesFrozenPeer`, a peer is pinged once its reply has taken this long. */
const SLOW_REPLY_MS = 200;

export interface RetryPolicy {
  /** The delay between attempts. */
  readonly delayMs: number;
  /**
   * If set, the delay grows with the time spent so far, up to this. For calls that clients can start in large numbers:
   * at a constant rate, their retries during an outage would occupy the node.
   */
  readonly maxDelayMs?: number;
  /** The timeout of a request after this many attempts have timed out. It must grow if slow nodes are to succeed. */
  readonly attemptMs: (timeouts: number) => number;
  /**
   * For reads that any replica can serve. A slow request counts as lost if its peer does not answer a ping either, so
   * that a frozen node does not hold the read. This ends at most one attempt. Later attempts wait for their timeout, or
   * an overloaded cluster might never finish one.
   */
  readonly leavesFrozenPeer?: true;
}

export interface RetryOptions {
  readonly clock: Clock;
  readonly rpc: Rpc;
}

export class Retry {
  readonly #options: RetryOptions;
  readonly #deadline: Deadline;
  readonly #policy: RetryPolicy;
  readonly #span: Span | undefined;
  readonly #startMs: number;
  #attempt = 1;
  #timeouts = 0;
  #hasTimedOut = false;
  #hasErrorReply = false;
  /** The attempt in which this call has left a frozen peer, if any. */
  #leftInAttempt: number | null = null;

  constructor(options: RetryOptions, deadline: Deadline, policy: RetryPolicy, span?: Span) {
    this.#options = options;
    this.#deadline = deadline;
    this.#policy = policy;
    this.#span = span;
    this.#startMs = options.clock.monotonicMs();
  }

  /** The number of the current attempt, from 1. An attempt may consist of several requests. */
  get attempt(): number {
    return this.#attempt;
  }

  /** The number of earlier attempts in which a request timed out. */
  get timeouts(): number {
    return this.#timeouts;
  }

  /** Picks a node round-robin. The first pass skips suspects; later passes try them, as they may have recovered. */
  pick(nodes: readonly NodeId[]): NodeId | undefined {
    const rotated = nodes.map((_, i) => nodes[(this.#attempt + i) % nodes.length]!);
    return (this.#attempt <= nodes.length ? this.#options.rpc.suspectsLast(rotated) : rotated)[0];
  }

  /** Sends the request that `build` makes from its timeout. `waitMs` extends the timeout, for a long poll. */
  async request<Request, T>(
    to: NodeId,
    method: RpcMethod<Request, T>,
    build: (timeoutMs: number) => NoInfer<Request>,
    waitMs = 0,
  ): Promise<RpcResult<T>> {
    const { clock, rpc } = this.#options;
    const timeoutMs = waitMs + this.#deadline.limit(this.#policy.attemptMs(this.#timeouts));
    const startMs = clock.monotonicMs();
    const reply = rpc.request(to, method, build(timeoutMs), timeoutMs, this.#span);
    const hasLeftBefore = this.#leftInAttempt !== null && this.#leftInAttempt < this.#attempt;
    const mayLeave = this.#policy.leavesFrozenPeer && !hasLeftBefore && to !== rpc.self;
    const result = await (mayLeave ? this.#unlessFrozen(to, reply) : reply);
    // Counts as a timeout from 90% on: timers start with the event loop iteration, and so can fire early.
    this.#hasTimedOut ||= clock.monotonicMs() - startMs >= 0.9 * timeoutMs;
    this.#hasErrorReply ||= result.kind === 'error';
    return result;
  }

  #unlessFrozen<T>(peer: NodeId, reply: Promise<RpcResult<T>>): Promise<RpcResult<T>> {
    const { clock, rpc } = this.#options;
    const attempt = this.#attempt;
    return new Promise((resolve, reject) => {
      const timer = clock.after(SLOW_REPLY_MS, async () => {
        if (await rpc.responds(peer)) return;
        this.#leftInAttempt ??= attempt;
        resolve({ kind: 'lost' });
      });
      reply.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  /** Waits for the next attempt. Resolves to false if there is no time for one, or if the call was cancelled. */
  async again(skipDelay = false): Promise<boolean> {
    const { delayMs, maxDelayMs = delayMs } = this.#policy;
    if (this.#deadline.isExpired(delayMs)) return false;
    const grownMs = Math.min(maxDelayMs, DELAY_SHARE * (this.#options.clock.monotonicMs() - this.#startMs));
    const lastChanceMs = this.#deadline.remainingMs - delayMs;
    const backoffMs = this.#hasErrorReply
      ? Math.min(ERROR_BACKOFF_MS, lastChanceMs)
      : Math.max(delayMs, Math.min(grownMs, lastChanceMs));
    this.#attempt++;
    if (this.#hasTimedOut) this.#timeouts++;
    this.#hasTimedOut = false;
    this.#hasErrorReply = false;
    return skipDelay || this.#deadline.wait(backoffMs);
  }
}
