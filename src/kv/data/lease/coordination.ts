/** Assembles a node's roles for leases and locks. */
import type { Clock, ReplicaHost } from '../../../raft/index.js';
import type { LeaseService, RequestContext, Result } from '../../api/index.js';
import type { WriteAudit } from '../../auth/write-audit.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';
import { EndedLeases, type EndedLeasesOptions } from './ended-leases.js';
import { LeaseExpiry } from './lease-expiry.js';
import { LeasedWrites } from './leased-writes.js';
import { Leases } from './leases.js';
import type { LockWaitsOptions } from './lock-waits.js';
import { Locks } from './locks.js';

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
