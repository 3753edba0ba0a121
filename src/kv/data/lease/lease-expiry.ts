/** Ends the overdue leases of the shards that this node leads, and deletes the keys of those that have ended. */
import type { Replica, ReplicaHost, Timer } from '../../../raft/index.js';
import { leaseTtlMs } from '../../api/data/leases.js';
import { Reserved, subjectOf } from '../../api/data/reserved-keys.js';
import type { LedShard, MaintenanceTask } from '../../cluster/replica/shard-maintenance.js';
import { kvMachineOf, shardReplicas } from '../../cluster/replica/state-access.js';
import { delay } from '../../cluster/rpc/waiting.js';
import type { DueRecord } from '../../storage/store/index.js';
import type { Leases } from './leases.js';
import { Outages } from './outages.js';
import { background, forEachLimited, StoreCalls, type StoreOptions } from './store-calls.js';

/** A replica's state is normally at most two heartbeats old. Beyond this many, the shard counts as unavailable. */
const OUTAGE_HEARTBEATS = 5;
const LEASES_PER_PASS = 4_096;
const CONCURRENCY = 64;
/** A lease's keys are deleted right after it ends, unless this many deletions are running. Then a later pass does. */
const MAX_FIRST_ATTEMPTS = 256;
const EXPIRE_TIMEOUT_MS = 1_000;
const DELETE_TIMEOUT_MS = 5_000;
const RETRY_MS = 500;

interface LeaseExpiryOptions extends StoreOptions {
  readonly host: ReplicaHost;
  readonly heartbeatMs: number;
  readonly leases: Leases;
  readonly failed: (error: unknown) => void;
}

export class LeaseExpiry {
  /** Ending leases and deleting their keys are separate tasks, so that keys on an unavailable shard delay no expiry. */
  readonly tasks: readonly MaintenanceTask[] = [
    this.#task(Reserved.Lease, (shard, due) => this.#expire(shard, due)),
    this.#task(Reserved.Members, (_, { key }) => this.#deleteKeys(subjectOf(key).toString())),
  ];
  readonly #options: LeaseExpiryOptions;
  readonly #outages = new WeakMap<Replica, Outages>();
  readonly #deleting = new Set<string>();
  #timer: Timer | null = null;

  constructor(options: LeaseExpiryOptions) {
    this.#options = options;
  }

  start(): void {
    const { clock, host, heartbeatMs } = this.#options;
    for (const replica of shardReplicas(host)) this.#observe(replica);
    this.#timer = clock.after(2 * heartbeatMs, () => this.start());
  }

  close(): void {
    this.#timer?.cancel();
  }

  #observe(replica: Replica): Outages {
    const { clock, heartbeatMs } = this.#options;
    const outages = this.#outages.get(replica) ?? new Outages(OUTAGE_HEARTBEATS * heartbeatMs);
    this.#outages.set(replica, outages);
    outages.observe(clock.monotonicMs(), replica, kvMachineOf(replica).servedSlots());
    return outages;
  }

  /** @param handle resolves to false if the record is still due */
  #task(kind: Reserved, handle: (shard: LedShard, due: DueRecord) => Promise<boolean>): MaintenanceTask {
    return {
      isDue: (shard) => shard.machine.mayHaveDue(kind, shard.nowMs()),
      run: async (shard) => {
        await shard.replica.settled();
        const records = await shard.machine.dueRecords(kind, shard.nowMs(), LEASES_PER_PASS);
        let hasProgressed = records.length === 0;
        await forEachLimited(records, CONCURRENCY, async (due) => {
          if (shard.isCurrent() && (await handle(shard, due))) hasProgressed = true;
        });
        // Back off if nothing was handled, because the next pass would read the same records again.
        if (!hasProgressed) await delay(this.#options.clock, (RETRY_MS * records.length) / LEASES_PER_PASS);
      },
    };
  }

  async #expire(shard: LedShard, { key, slot, revision, expiresMs }: DueRecord): Promise<boolean> {
    const { clock, leases, failed } = this.#options;
    const lease = subjectOf(key).toString();
    const overdue = { slot, ttlMs: leaseTtlMs(lease), overdueMs: shard.nowMs() - expiresMs };
    if (!this.#observe(shard.replica).mayEnd(clock.monotonicMs(), overdue)) return false;
    const calls = new StoreCalls(this.#options, background(EXPIRE_TIMEOUT_MS));
    if (!(await leases.expire(lease, revision, calls))) return false;
    if (this.#deleting.size < MAX_FIRST_ATTEMPTS) this.#deleteKeys(lease).catch(failed);
    return true;
  }

  async #deleteKeys(lease: string): Promise<boolean> {
    if (this.#deleting.has(lease)) return false;
    this.#deleting.add(lease);
    try {
      const calls = new StoreCalls(this.#options, background(DELETE_TIMEOUT_MS));
      return (await this.#options.leases.deleteKeys(lease, calls)).ok;
    } finally {
      this.#deleting.delete(lease);
    }
  }
}
