/** Holds a lock through a lease that serves no other acquisition meanwhile. */
import { lockValue } from '../../api/data/leases.ts';
import { ignore, onAbort, sleep } from '../abort.ts';
import type { ClientContext } from '../context.ts';
import { LockLost } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { type KeptLease, RENEW_AFTER } from './lease.ts';
import { LeaseCalls } from './lease-calls.ts';
import type { LockLeases } from './lock-leases.ts';

/** A held lock. It renews itself, and keeps the process alive, until it is released or lost. */
export interface Lock extends AsyncDisposable {
  readonly key: Buffer;
  /** The stored value, unique to this acquisition. */
  readonly value: string;
  /** The fencing token: higher than that of every earlier holder. A protected resource must reject lower ones. */
  readonly token: bigint;
  /** Aborts with `LockLost` when the lock is lost, and with an `AbortError` when it is released. */
  readonly signal: AbortSignal;
  /** Whether the lock is still held. Reads the clocks, so after a process pause it is false before `signal` aborts. */
  readonly held: boolean;
  /** Releases the lock. Never rejects: if the cluster is unavailable, the lock expires instead. */
  release(): Promise<void>;
}

interface Acquisition {
  readonly holder: string;
  /** Present if the lease has been used before. */
  readonly sequence?: number | undefined;
  readonly key: Buffer;
  readonly token: bigint;
  readonly lease: KeptLease;
  readonly leases: LockLeases;
}

const KEY_CHANGED = 'its key expired or was changed';

export const lockLost = (key: Buffer, why: string, options?: ErrorOptions): LockLost =>
  new LockLost(`lock ${key} was lost: ${why}`, options);

export class HeldLock implements Lock {
  readonly key: Buffer;
  readonly value: string;
  readonly token: bigint;
  readonly signal: AbortSignal;
  readonly #context: ClientContext;
  readonly #lease: KeptLease;
  readonly #leases: LockLeases;
  /** Resolves to true if the release finds that the lock had been lost. */
  #released: Promise<boolean> | undefined;

  constructor(context: ClientContext, client: KeyClient, { key, holder, sequence, token, lease, leases }: Acquisition) {
    this.key = key;
    this.value = lockValue(lease.id, holder, sequence);
    this.token = token;
    this.signal = lease.signal;
    this.#context = context;
    this.#lease = lease;
    this.#leases = leases;
    const name = key.toString('latin1');
    context.heldLocks.set(name, { token, lease: lease.id });
    // The client may acquire the lock again before it notices that this acquisition was lost.
    onAbort(this.signal, () => context.heldLocks.get(name)?.token === token && context.heldLocks.delete(name));
    // Rejects when the lock ends.
    this.#keepChecking(client).catch(ignore);
  }

  get held(): boolean {
    return this.#lease.held;
  }

  /** @throws LockLost if the lock was lost before `work` ended, unless `work` itself throws */
  async runAndRelease<T>(work: (lock: Lock) => T | Promise<T>): Promise<T> {
    try {
      const result = await work(this);
      if (!this.held && this.signal.reason instanceof LockLost) throw this.signal.reason;
      if (await this.#release()) throw lockLost(this.key, KEY_CHANGED);
      return result;
    } finally {
      await this.#release();
    }
  }

  async release(): Promise<void> {
    await this.#release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  #release(): Promise<boolean> {
    const lease = this.#lease;
    lease.stop(new DOMException(`lock ${this.key} was released`, 'AbortError'));
    const timeoutMs = Math.min(this.#context.timeoutMs, lease.ttlMs);
    const request = { name: this.key, lease: lease.id, token: this.token, onUncertain: lease.retire };
    // Revoking the lease alone would free the lock too, but would not tell whether it was still held.
    this.#released ??= new LeaseCalls(this.#context).release(request, { timeoutMs }).then(
      (wasHeld) => {
        if (!wasHeld) lease.retire();
        // The lock is free, so the caller does not wait for a revocation.
        void this.#leases.giveBack(this.key, lease);
        // A lease that expires during a slow release was not lost while the lock was in use.
        return !wasHeld && lease.isCurrent;
      },
      () => lease.discard().then(() => false),
    );
    return this.#released;
  }

  /**
   * Notices a lock that is lost while its lease lives on, which renewals do not reveal. Another process may release it in
   * the lease's name.
   */
  async #keepChecking(client: KeyClient): Promise<void> {
    const lease = this.#lease;
    for (;;) {
      await sleep(this.#context.clock, RENEW_AFTER * lease.ttlMs, this.signal);
      const isChanged = await client.get(this.key, lease.periodicOptions).then(
        (current) => current?.revision !== `${this.token}`,
        () => false,
      );
      if (isChanged) lease.lose(KEY_CHANGED);
    }
  }
}
