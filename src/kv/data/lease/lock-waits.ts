/**
 * Holds the requests that wait for locks on this node. Those of one lock share a watch on its key, whose events name
 * each new holder, so a handover needs no read. The queue itself is replicated, and a wait that loses its watch falls
 * back to polling.
 */
import { decodeQueue, queueKey } from '../../api/format/lease-codec.ts';
import type { KvService, WatchEvent, WatchStream } from '../../api/index.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import { delay, withTimeout } from '../../cluster/rpc/waiting.ts';
import { lockName } from '../../storage/store/index.ts';
import { background, StoreCalls, type StoreOptions, UNCONDITIONAL } from './store-calls.ts';

/** Only polling finds a waiter that has been removed from the queue, since that does not change the lock's key. */
const POLL_MS = 1_000;
/** With many locks, the interval grows so that the node polls at most this many per second. */
const POLLS_PER_S = 200;
const TIMEOUT_MS = 2_000;

/** The fencing token, `gone` if the lease is no longer in the queue, or `expired` at the deadline. */
type WaitOutcome = number | 'gone' | 'expired';

/** A lease, and a revision at which it held a lock or waited for it. */
interface LeaseAt {
  readonly lease: string;
  readonly revision: number;
}

/** `revision` is one at which the lease was in the queue during this request. */
interface Wait extends LeaseAt {
  end(outcome: WaitOutcome): void;
}

interface AwaitedLock {
  readonly name: Buffer;
  readonly waits: Set<Wait>;
  stream: WatchStream | null;
  /** The latest holder that this node has seen. */
  holder: LeaseAt | null;
  /** Makes the lock be read again. */
  wake: () => void;
}

export interface LockWaitsOptions extends StoreOptions {
  readonly watch: KvService['watch'];
  readonly failed: (error: unknown) => void;
}

/** Returns the new holder, or null if the event names none. */
function holderOf(event: WatchEvent): LeaseAt | null {
  const item = event.kind === 'put' ? event.item : null;
  return item?.lease === undefined ? null : { lease: item.lease, revision: item.revision };
}

/**
 * Ends the waits to which the lock has been granted. An event can be older than a request, and show an earlier grant to
 * the same lease. Only a grant with a higher revision than the wait is certain to be new, and a read decides the others.
 */
function noteHolder(lock: AwaitedLock, holder: LeaseAt): void {
  if (holder.revision > (lock.holder?.revision ?? 0)) lock.holder = holder;
  for (const wait of lock.waits) {
    if (wait.lease !== holder.lease) continue;
    if (holder.revision > wait.revision) wait.end(holder.revision);
    else lock.wake();
  }
}

export class LockWaits {
  /** The number of waiting requests. */
  size = 0;
  readonly #options: LockWaitsOptions;
  readonly #locks = new Map<string, AwaitedLock>();

  constructor(options: LockWaitsOptions) {
    this.#options = options;
  }

  /** Call after the lease has joined the queue. */
  wait(name: Buffer, place: LeaseAt, deadline: Deadline): Promise<WaitOutcome> {
    const id = lockName(name);
    const lock = this.#locks.get(id) ?? { name, waits: new Set(), stream: null, holder: null, wake() {} };
    return new Promise((resolve) => {
      const end = (outcome: WaitOutcome): void => {
        if (!lock.waits.delete(wait)) return;
        this.size--;
        timer.cancel();
        resolve(outcome);
        if (lock.waits.size > 0) return;
        this.#locks.delete(id);
        lock.stream?.close();
        lock.wake();
      };
      const wait = { lease: place.lease, revision: place.revision, end };
      const timer = deadline.onExpiry(() => end('expired'));
      lock.waits.add(wait);
      this.size++;
      // The lock may have been granted since the lease joined.
      if (this.#locks.has(id)) return lock.holder === null ? lock.wake() : noteHolder(lock, lock.holder);
      this.#locks.set(id, lock);
      Promise.all([this.#follow(lock), this.#watch(lock)]).catch(this.#options.failed);
    });
  }

  close(): void {
    for (const { waits } of this.#locks.values()) for (const wait of waits) wait.end('expired');
  }

  get #pollMs(): number {
    return Math.max(POLL_MS, (1_000 * this.#locks.size) / POLLS_PER_S);
  }

  async #watch(lock: AwaitedLock): Promise<void> {
    const filter = { kind: 'key', bytes: lock.name } as const;
    while (lock.waits.size > 0) {
      // A stream carries only text. The holders are queued beside it, and one character for each wakes the loop below.
      const holders: (LeaseAt | null)[] = [];
      const encode = (event: WatchEvent): string => {
        holders.push(holderOf(event));
        return '.';
      };
      const request = { filter, cursor: null, initial: false, omitsProgress: true, encode };
      const opened = await this.#options.watch(request, background(TIMEOUT_MS));
      if (opened.ok) {
        lock.stream = opened.value;
        while (lock.waits.size > 0 && (await opened.value.next()) !== null) {
          for (const holder of holders.splice(0)) {
            if (holder === null) lock.wake();
            else noteHolder(lock, holder);
          }
        }
        opened.value.close();
        lock.holder = null;
      }
      if (lock.waits.size > 0) await delay(this.#options.clock, this.#pollMs);
    }
  }

  async #follow(lock: AwaitedLock): Promise<void> {
    const { clock } = this.#options;
    for (let pollAtMs = clock.monotonicMs() + this.#pollMs; lock.waits.size > 0;) {
      const woken = new Promise<void>((resolve) => {
        lock.wake = resolve;
      });
      const isPoll = clock.monotonicMs() >= pollAtMs;
      if (isPoll) pollAtMs = clock.monotonicMs() + this.#pollMs;
      await this.#check(lock, isPoll);
      await withTimeout(clock, woken, Math.max(1, Math.ceil(pollAtMs - clock.monotonicMs())), undefined);
    }
  }

  /** Reads the lock, and ends the waits that have got it or left its queue. */
  async #check(lock: AwaitedLock, readsQueue: boolean): Promise<void> {
    const { name, waits } = lock;
    const earlier = [...waits];
    const calls = new StoreCalls(this.#options, background(TIMEOUT_MS));
    // Read the queue before the key. In the other order, a waiter that gets the lock in between would be in neither.
    const queue = readsQueue ? await calls.get(queueKey(name)) : null;
    const holder = await calls.get(name);
    if (!holder.ok) return;
    const queued = queue?.ok ? new Set(decodeQueue(queue.value?.value).map(({ lease }) => lease)) : null;
    for (const { lease, end } of earlier) {
      if (holder.value?.lease === lease) end(holder.value.revision);
      else if (queued?.has(lease) === false) end('gone');
    }
    // A grant from before the watch began has no event, and its request may begin to wait only after this read.
    if (holder.value?.lease !== undefined)
      noteHolder(lock, { lease: holder.value.lease, revision: holder.value.revision });
    if (holder.value !== null) return;
    // The lock's key has expired or was deleted by a plain write, which does not hand the lock over. A withdrawal does,
    // and with `untilMs` 0 it removes no waiter.
    const grant = { ...UNCONDITIONAL, kind: 'withdraw', key: name, lease: earlier[0]!.lease, untilMs: 0 } as const;
    await calls.execute(grant, { isRepeatable: true });
  }
}
