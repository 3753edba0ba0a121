/** Assembles a node's roles for leases and locks. */
import type { Clock, ReplicaHost } from '../../../raft/index.ts';
import type { LeaseService, RequestContext, Result } from '../../api/index.ts';
import type { WriteAudit } from '../../auth/write-audit.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import { EndedLeases, type EndedLeasesOptions } from './ended-leases.ts';
import { LeaseExpiry } from './lease-expiry.ts';
import { LeasedWrites } from './leased-writes.ts';
import { Leases } from './leases.ts';
import type { LockWaitsOptions } from './lock-waits.ts';
import { Locks } from './locks.ts';

/** Long enough to release the locks even if a shard fails during the transaction that deletes the keys. */
const MAX_CLEANUP_WAIT_MS = 3_000;

interface CoordinationOptions extends LockWaitsOptions, EndedLeasesOptions {
  readonly audit: WriteAudit;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly heartbeatMs: number;
  /** The cluster time. */
  readonly nowMs: () => number;
}

export class Coordination {
  readonly writes: LeasedWrites;
  readonly leases: Leases;
  readonly locks: Locks;
  readonly expiry: LeaseExpiry;
  readonly #clock: Clock;
  readonly #endedLeases: EndedLeases;
  readonly service: LeaseService = {
    grant: (request, context) => this.leases.grant(request, context),
    renew: (lease, context) => this.#cleanUpIfEnded(lease, context, this.leases.renew(lease, context)),
    describe: (lease, context) => this.#cleanUpIfEnded(lease, context, this.leases.describe(lease, context)),
    revoke: (lease, context) => this.leases.revoke(lease, context),
    acquire: (request, context) =>
      this.#cleanUpIfEnded(request.lease, context, this.locks.acquire(request, context), request.waitMs),
    release: (request, context) => this.#cleanUpIfEnded(request.lease, context, this.locks.release(request, context)),
    describeLock: (name, context) => this.locks.describe(name, context),
  };

  constructor(options: CoordinationOptions) {
    const endedLeases = new EndedLeases(options);
    this.#clock = options.clock;
    this.#endedLeases = endedLeases;
    this.writes = new LeasedWrites(options);
    this.leases = new Leases({ ...options, endedLeases });
    this.locks = new Locks({ ...options, writes: this.writes });
    this.expiry = new LeaseExpiry({ ...options, endedLeases, leases: this.leases });
  }

  /**
   * Releases the locks of a lease before a response reports its end. The node that ended the lease does that too, but
   * it may have crashed, and the client must not see the lease hold a lock afterwards.
   * @param waitMs how long the request may take on top of its timeout
   */
  async #cleanUpIfEnded<T>(
    lease: string,
    context: RequestContext,
    request: Promise<Result<T>>,
    waitMs = 0,
  ): Promise<Result<T>> {
    const deadline = new Deadline(this.#clock, context.timeoutMs + waitMs);
    const result = await request;
    if (result.ok || result.error.code !== 'lease_not_found') return result;
    await withTimeout(
      this.#clock,
      this.#endedLeases.cleanUp(lease, context),
      deadline.limit(MAX_CLEANUP_WAIT_MS),
      false,
    );
    return result;
  }

  close(): void {
    this.expiry.close();
    this.locks.close();
  }
}
