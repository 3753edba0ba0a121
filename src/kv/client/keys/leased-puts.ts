/**
 * Sends concurrent puts with one lease as transactions. The nodes run the writes of a lease one at a time, and cannot
 * join those that have idempotency keys, so several hundred single requests would time out.
 *
 * Unlike the `Coalescer`, this sits above the retry loop: a transaction has one idempotency key, and is retried as a whole.
 */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { abortable } from '../abort.ts';
import { activeTrace } from '../calls/active-trace.ts';
import { type Call, jsonBody } from '../calls/call.ts';
import { checkTimeout } from '../calls/retrying-caller.ts';
import type { ClientContext } from '../context.ts';
import { clientError, hasCode, isTransient, OutcomeUnknown, QuorateError } from '../errors.ts';
import { readResult, readResults } from '../responses.ts';
import type { CallOptions, PutResult } from '../types.ts';
import { type Operation, operationJson } from './operations.ts';

const GROUP_BYTES = 512 * 1024;
/** Joined puts share their earliest deadline. A put joins only if it loses at most this share of its time. */
const DEADLINE_SPREAD = 0.1;
/** Until the shards are known, puts go singly, because one unavailable shard would fail a whole transaction. */
const MAX_UNMAPPED_IN_FLIGHT = 8;

interface Put {
  readonly operation: Operation;
  readonly slot: number;
  /** The lease, timeout and trace. Puts of the same kind and shard may share a transaction. */
  readonly kind: string;
  readonly timeoutMs: number;
  readonly deadlineMs: number;
  readonly signal: AbortSignal | undefined;
  readonly sendAlone: (options: CallOptions) => Promise<PutResult>;
  readonly resolve: (result: PutResult) => void;
  readonly reject: (error: unknown) => void;
}

interface PutQueue {
  readonly name: string;
  readonly isMapped: boolean;
  readonly waiting: Put[];
  inFlight: number;
}

const hasRoom = ({ isMapped, inFlight }: PutQueue): boolean => inFlight < (isMapped ? 1 : MAX_UNMAPPED_IN_FLIGHT);

export class LeasedPuts {
  readonly #context: ClientContext;
  /** Holds only queues that are in use. */
  readonly #queues = new Map<string, PutQueue>();

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /** Takes an unconditional put. It is sent at once and by itself, unless others of its lease and shard are in flight. */
  put(operation: Operation, options: CallOptions, sendAlone: Put['sendAlone']): Promise<PutResult> {
    const { timeoutMs = this.#context.timeoutMs, signal } = options;
    const trace = activeTrace();
    // Only puts with equal timeouts queue together, so the puts ahead of this one end before its deadline.
    const kind = `${operation.lease} ${checkTimeout(timeoutMs)} ${trace?.isSampled && trace.headers.traceparent}`;
    const slot = slotOfKey(operation.key);
    const queue = this.#queueOf(kind, slot);
    if (hasRoom(queue)) return this.#occupy(queue, sendAlone(options));
    const deadlineMs = this.#context.clock.monotonicMs() + timeoutMs;
    if (!queue.isMapped) this.#context.directory.requireMap();
    const result = new Promise<PutResult>((resolve, reject) => {
      queue.waiting.push({ operation, slot, kind, timeoutMs, deadlineMs, signal, sendAlone, resolve, reject });
    });
    return abortable(result, signal);
  }

  #queueOf(kind: string, slot: number): PutQueue {
    const shard = this.#context.directory.shardOf(slot);
    const name = `${kind} ${shard}`;
    const queue = this.#queues.get(name) ?? { name, isMapped: shard !== undefined, waiting: [], inFlight: 0 };
    this.#queues.set(name, queue);
    return queue;
  }

  #occupy<T>(queue: PutQueue, request: Promise<T>): Promise<T> {
    queue.inFlight++;
    return request.finally(() => {
      if (--queue.inFlight === 0) this.#queues.delete(queue.name);
      // The shard map may have arrived or changed meanwhile.
      const queues = new Set<PutQueue>();
      for (const put of queue.waiting.splice(0)) {
        const next = this.#queueOf(put.kind, put.slot);
        next.waiting.push(put);
        queues.add(next);
      }
      for (const next of queues) {
        while (next.waiting.length > 0 && hasRoom(next)) void this.#occupy(next, this.#send(takeGroup(next)));
      }
    });
  }

  /** Settles the puts. Never rejects. */
  async #send(puts: readonly Put[]): Promise<void> {
    const nowMs = this.#context.clock.monotonicMs();
    const group: Put[] = [];
    for (const put of puts) {
      if (put.deadlineMs > nowMs && !put.signal?.aborted) group.push(put);
      else put.reject(timedOut());
    }
    if (group.length === 0) return;
    const timeoutMs = Math.min(...group.map(({ deadlineMs }) => deadlineMs)) - nowMs;
    try {
      const { sendAlone, signal } = group[0]!;
      const results =
        group.length > 1 ? await this.#transact(group, timeoutMs) : [await sendAlone({ timeoutMs, signal })];
      for (const [i, { resolve }] of group.entries()) resolve(results[i]!);
    } catch (error) {
      const isRejection = error instanceof QuorateError && !isTransient(error) && !hasCode(error, 'lease_not_found');
      if (isRejection && group.length > 1) {
        // Nothing was applied, and the cause may lie with just one of the puts.
        await this.#send(group.slice(0, group.length >> 1));
        return this.#send(group.slice(group.length >> 1));
      }
      // Omit the idempotency key: it belongs to a request that the caller cannot repeat.
      for (const { reject } of group)
        reject(error instanceof OutcomeUnknown ? new OutcomeUnknown(error.detail, null) : error);
    }
  }

  #transact(group: readonly Put[], timeoutMs: number): Promise<PutResult[]> {
    const { headers, body } = jsonBody({ success: group.map(({ operation }) => operationJson(operation)) });
    headers['Idempotency-Key'] = this.#context.newId();
    const { slot, operation } = group[0]!;
    const call: Call = {
      method: 'POST',
      path: '/v1/txn',
      headers,
      body,
      slot,
      lease: operation.lease,
      safety: 'keyed',
    };
    return this.#context.caller.call(call, { timeoutMs }, (response) =>
      readResults(response, group.length).map((result) => readResult('put', result) as PutResult),
    );
  }
}

function timedOut(): QuorateError {
  const { problem } = clientError('unavailable', 'timed out while waiting for earlier puts with this lease');
  return new QuorateError({ ...problem, status: 0, retryable: true });
}

/** Removes the first puts that can share a transaction, which writes a key only once. */
function takeGroup({ waiting, isMapped }: PutQueue): Put[] {
  const keys = new Set<string>();
  let bytes = 0;
  for (const { operation, timeoutMs, deadlineMs } of waiting.slice(0, isMapped ? MAX_NARROW_TXN_KEYS : 1)) {
    const key = operation.key.toString('latin1');
    bytes += operation.value!.length;
    const isMuchLater = deadlineMs - waiting[0]!.deadlineMs > DEADLINE_SPREAD * timeoutMs;
    if (keys.size > 0 && (keys.has(key) || isMuchLater || bytes > GROUP_BYTES)) break;
    keys.add(key);
  }
  return waiting.splice(0, keys.size);
}
