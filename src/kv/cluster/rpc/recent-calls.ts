/**
 * Remembers the replies to recent calls, so that a call runs at most once although it can arrive twice: on a link that
 * has stopped delivering, and resent through a relay. Either copy can come first.
 *
 * A caller numbers its calls in ascending order. A call without a record has therefore never arrived if its number is
 * above all that were forgotten. Otherwise it may have run, and gets an error.
 */
import type { NodeId } from '../../../raft/index.ts';

/** A caller has two generations of records. The older one is dropped when the newer one reaches this age or size. */
const GENERATION_MS = 3_000;
const MAX_GENERATION_BYTES = 4 * 1024 * 1024;
const RECORD_OVERHEAD_BYTES = 128;
/** The numbers of a silent caller are kept for longer than TCP retransmits its calls. */
const MAX_IDLE_MS = 30 * 60_000;
const MAX_CALLERS = 4_096;

/** Completes a request. An `Error` is sent as an error reply. */
export type Reply = (response: Uint8Array | Error) => void;

/** The calls of one process. */
class CallHistory {
  readonly node: NodeId;
  idleMs = 0;
  /** Null while the call runs. Replies are Latin-1 strings, because a small buffer would retain its whole pool. */
  #newer = new Map<number, string | Error | null>();
  #older = new Map<number, string | Error | null>();
  #newerBytes = 0;
  /** Further copies of calls that are still running. */
  readonly #waiting = new Map<number, Reply[]>();
  #latest: number;
  #highestForgotten: number;
  #highestResent = Number.NEGATIVE_INFINITY;

  constructor(node: NodeId, firstId: number) {
    this.node = node;
    this.#latest = firstId;
    this.#highestForgotten = firstId - 1;
  }

  /** Returns the call's number: its id, extended so that it does not wrap around at 32 bits. */
  observe(id: number): number {
    this.idleMs = 0;
    this.#latest += (id - this.#latest) | 0;
    return this.#latest;
  }

  /** Returns the callback with which to run the call. Returns null if it must not run, and completes `reply` itself. */
  begin(id: number, isResent: boolean, reply: Reply): Reply | null {
    const number = this.observe(id);
    if (isResent) this.#highestResent = Math.max(this.#highestResent, number);
    if (number <= this.#highestResent && this.#replay(number, reply)) return null;
    this.#newer.set(number, null);
    return (response) => {
      const record = response instanceof Error ? response : latin1(response);
      this.#newer.set(number, record);
      this.#newerBytes += RECORD_OVERHEAD_BYTES + (typeof record === 'string' ? record.length : 0);
      if (this.#newerBytes >= MAX_GENERATION_BYTES) this.rotate();
      reply(response);
      if (this.#waiting.size === 0) return;
      for (const waiting of this.#waiting.get(number) ?? []) waiting(response);
      this.#waiting.delete(number);
    };
  }

  /** Returns false if the call has certainly not arrived before. */
  #replay(number: number, reply: Reply): boolean {
    const record = this.#newer.has(number) ? this.#newer.get(number) : this.#older.get(number);
    if (record === undefined && number > this.#highestForgotten) return false;
    if (record === null) this.#waiting.set(number, [...(this.#waiting.get(number) ?? []), reply]);
    else if (typeof record === 'string') reply(Buffer.from(record, 'latin1'));
    else reply(record ?? new Error('the call is too old to be resent'));
    return true;
  }

  rotate(): void {
    for (const number of this.#older.keys()) this.#highestForgotten = Math.max(this.#highestForgotten, number);
    this.#older = this.#newer;
    this.#newer = new Map();
    this.#newerBytes = 0;
  }
}

const latin1 = (bytes: Uint8Array): string => (Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes)).toString('latin1');

export class RecentCalls {
  /** By the caller's session, because the calls of a process can still arrive after its successor's. */
  readonly #histories = new Map<number, CallHistory>();
  #rotatedMs = Number.NEGATIVE_INFINITY;

  /** Returns the history of a process. Pass the `id` of each call on the direct link; the first starts the history. */
  historyOf(node: NodeId, session: number, id?: number): CallHistory | undefined {
    if (id !== undefined && !this.#histories.has(session) && this.#histories.size < MAX_CALLERS)
      this.#histories.set(session, new CallHistory(node, id));
    const history = this.#histories.get(session);
    if (history?.node !== node) return undefined;
    if (id !== undefined) history.observe(id);
    return history;
  }

  /** Call about once a second. */
  expire(nowMs: number): void {
    if (nowMs - this.#rotatedMs < GENERATION_MS) return;
    this.#rotatedMs = nowMs;
    for (const [session, history] of this.#histories) {
      history.rotate();
      history.idleMs += GENERATION_MS;
      if (history.idleMs > MAX_IDLE_MS) this.#histories.delete(session);
    }
  }
}
