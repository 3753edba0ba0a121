/**
 * Provides the leases of lock acquisitions. Granting and revoking one costs more than taking and releasing the lock, so
 * a client that locks often reuses them. See docs/design/leases.md.
 */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import type { ClientContext } from '../context.ts';
import { KeptLease, type LossError } from './lease.ts';
import { LeaseCalls } from './lease-calls.ts';

const MAX_IDLE = 256;
/** Limits the reuse of a lease. Its record lists every lock it has held, which slows acquiring and revoking. */
const MAX_USES = 64;

interface IdleLease {
  readonly lease: KeptLease;
  /** The slot of the last lock that the lease was used for. */
  readonly slot: number;
}

export class LockLeases {
  readonly #context: ClientContext;
  /** Idle leases are not renewed, so they do not keep the process alive, and expire unless they are reused. */
  #idle: IdleLease[] = [];
  #returnedMs = Number.NEGATIVE_INFINITY;

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /** Returns an idle lease in the lock's shard, if there is one. It may have been revoked by someone else. */
  reuse(name: Buffer, ttlMs: number, lossError: LossError): KeptLease | null {
    const { directory } = this.#context;
    this.#idle = this.#idle.filter(({ lease }) => lease.isReusable);
    const slot = slotOfKey(name);
    const shard = directory.shardOf(slot);
    const isNear = (other: number) => other === slot || (shard !== undefined && directory.shardOf(other) === shard);
    const at = this.#idle.findLastIndex((idle) => idle.lease.ttlMs === ttlMs && isNear(idle.slot));
    if (at >= 0) return this.#idle.splice(at, 1)[0]!.lease.resume(lossError);
    if (this.#idle.length > 0) directory.requireMap();
    return null;
  }

  grant(name: Buffer, ttlMs: number, lossError: LossError, signal: AbortSignal | undefined): Promise<KeptLease> {
    const calls = new LeaseCalls(this.#context);
    return KeptLease.start(this.#context, () => calls.grant(ttlMs, { signal }, name), lossError);
  }

  /** Keeps or discards a lease that neither holds the lock nor waits for it. */
  async giveBack(name: Buffer, lease: KeptLease): Promise<void> {
    const nowMs = this.#context.clock.monotonicMs();
    // A program that takes a lock once, or rarely, should leave no lease behind.
    const isNeeded = nowMs - this.#returnedMs < lease.ttlMs / 2 && this.#idle.length < MAX_IDLE;
    this.#returnedMs = nowMs;
    if (!isNeeded || !lease.isReusable || lease.reuses + 1 >= MAX_USES) return lease.discard();
    lease.stop(null);
    this.#idle.push({ lease, slot: slotOfKey(name) });
  }
}
