/** Assembles a node's roles for leases and locks. */
import type { ReplicaHost } from '../../../raft/index.js';
import type { LeaseService } from '../../api/index.js';
import { LeaseExpiry } from './lease-expiry.js';
import { LeasedWrites } from './leased-writes.js';
import { Leases } from './leases.js';
import type { LockWaitsOptions } from './lock-waits.js';
import { Locks } from './locks.js';

interface CoordinationOptions extends LockWaitsOptions {
  readonly host: ReplicaHost;
  readonly heartbeatMs: number;
  /** The cluster time. */
  readonly nowMs: () => number;
}

export class Coordination {
  readonly writes: LeasedWrites;
  readonly leases: Leases;
  readonly locks: Locks;
  readonly expiry: LeaseExpiry;
  readonly service: LeaseService = {
    grant: (request, context) => this.leases.grant(request, context),
    renew: (lease, context) => this.leases.renew(lease, context),
    describe: (lease, context) => this.leases.describe(lease, context),
    revoke: (lease, context) => this.leases.revoke(lease, context),
    acquire: (request, context) => this.locks.acquire(request, context),
    release: (target, context) => this.locks.release(target, context),
    describeLock: (name, context) => this.locks.describe(name, context),
  };

  constructor(options: CoordinationOptions) {
    this.writes = new LeasedWrites(options);
    this.leases = new Leases(options);
    this.locks = new Locks({ ...options, writes: this.writes });
    this.expiry = new LeaseExpiry({ ...options, leases: this.leases });
  }

  close(): void {
    this.expiry.close();
    this.locks.close();
  }
}
