/** Ends the overdue leases of the shards that this node leads, and deletes the keys of those that have ended. */
import { every, type Replica, type ReplicaHost, type Timer } from '../../../raft/index.ts';
import { leaseTtlMs } from '../../api/data/leases.ts';
import { Reserved, subjectOf } from '../../api/data/reserved-keys.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { kvMachineOf, readState, shardReplicas } from '../../cluster/replica/state-access.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { LedShard, MaintenanceTask } from '../../cluster/tasks/shard-maintenance.ts';
import type { DueRecord, TxnPart } from '../../storage/store/index.ts';
import type { EndedLeases } from './ended-leases.ts';
import type { Leases } from './leases.ts';
import { Outages } from './outages.ts';
import { background, forEachLimited, StoreCalls, type StoreOptions } from './store-calls.ts';

/** A replica's state is normally at most two heartbeats old. Beyond this many, the shard counts as unavailable. */
const OUTAGE_HEARTBEATS = 5;
const LEASES_PER_PASS = 4_096;
const CONCURRENCY = 64;
/** A lease's keys are deleted right after it ends, unless this many deletions are running. Then a later pass does. */
const MAX_FIRST_ATTEMPTS = 256;
const EXPIRE_TIMEOUT_MS = 1_000;
/** The time that the leaders of other shards get to release the locks of ended leases on a shard that has returned. */
const AFTER_OUTAGE_MS = 10_000;
/** How long a transaction waits meanwhile for the lease of a lock that it compares. */
const HOLDER_CHECK_MS = 500;
/** The delay after a pass without progress, per record. A stuck lease costs a read, and an overdue one does not. */
const BACKOFF_MS = { overdue: 1 / 8, stuck: 2 };
const MAX_BACKOFF_MS = 1_500;

interface LeaseExpiryOptions extends StoreOptions {
  readonly host: ReplicaHost;
  readonly heartbeatMs: number;
  readonly leases: Leases;
  readonly endedLeases: EndedLeases;
  readonly failed: (error: unknown) => void;
}

export class LeaseExpiry {
  /** Ending leases and deleting their keys are separate tasks, so that keys on an unavailable shard delay no expiry. */
  readonly tasks: readonly MaintenanceTask[] = [
    this.#task(Reserved.Lease, BACKOFF_MS.overdue, (shard, due) => this.#expire(shard, due)),
    this.#task(Reserved.Members, BACKOFF_MS.stuck, (_, { key }) => this.#cleanUp(subjectOf(key).toString())),
  ];
  readonly #options: LeaseExpiryOptions;
  readonly #outages = new WeakMap<Replica, Outages>();
  #timer: Timer | null = null;

  constructor(options: LeaseExpiryOptions) {
    this.#options = options;
  }

  start(): void {
    const { clock, host, heartbeatMs } = this.#options;
    const observeAll = (): void => {
      for (const replica of shardReplicas(host)) this.#observe(replica);
    };
    observeAll();
    this.#timer = every(clock, 2 * heartbeatMs, observeAll);
  }

  close(): void {
    this.#timer?.cancel();
  }

  #observe(replica: Replica): Outages {
    const { clock, heartbeatMs } = this.#options;
    const outages = this.#outages.getOrInsertComputed(replica, () => new Outages(OUTAGE_HEARTBEATS * heartbeatMs));
    outages.observe(clock.monotonicMs(), replica, kvMachineOf(replica).servedSlots());
    return outages;
  }

  /** @param handle resolves to false if the record is still due */
  #task(
    kind: Reserved,
    backoffMs: number,
    handle: (shard: LedShard, due: DueRecord) => Promise<boolean>,
  ): MaintenanceTask {
    // A full pass is continued by the next, or leases that are stuck would keep all later ones from being handled.
    const cursors = new WeakMap<Replica, DueRecord | undefined>();
    return {
      isDue: (shard) => shard.machine.mayHaveDue(kind, shard.nowMs()),
      run: async (shard) => {
        await shard.replica.settled();
        const records = await shard.machine.dueRecords(
          kind,
          shard.nowMs(),
          LEASES_PER_PASS,
          cursors.get(shard.replica),
        );
        cursors.set(shard.replica, records[LEASES_PER_PASS - 1]);
        let hasProgressed = records.length === 0;
        await forEachLimited(records, CONCURRENCY, async (due) => {
          if (shard.isCurrent() && (await handle(shard, due))) hasProgressed = true;
        });
        // Back off if nothing was handled, because the next pass would read the same records again.
        if (!hasProgressed) await delay(this.#options.clock, Math.min(MAX_BACKOFF_MS, backoffMs * records.length));
      },
    };
  }

  async #expire(shard: LedShard, { key, slot, revision, expiresMs }: DueRecord): Promise<boolean> {
    const { clock, leases, endedLeases, failed } = this.#options;
    const lease = subjectOf(key).toString();
    const overdue = { slot, ttlMs: leaseTtlMs(lease), overdueMs: shard.nowMs() - expiresMs };
    if (!this.#observe(shard.replica).mayEnd(clock.monotonicMs(), overdue)) return false;
    const calls = new StoreCalls(this.#options, background(EXPIRE_TIMEOUT_MS));
    if (!(await leases.expire(lease, revision, calls))) return false;
    if (endedLeases.running.size < MAX_FIRST_ATTEMPTS) this.#cleanUp(lease).catch(failed);
    return true;
  }

  async #cleanUp(lease: string): Promise<boolean> {
    const { endedLeases } = this.#options;
    return !endedLeases.running.has(lease) && endedLeases.cleanUp(lease);
  }

  /**
   * A shard that was unavailable still has the locks of the leases that ended meanwhile, and a waiting transaction can
   * arrive before their release. Releases those that `part` compares, so that their tokens do not pass. Returns null if
   * there was no recent outage, which spares all other transactions the read of a lease.
   */
  releaseEndedLocks(replica: Replica, part: TxnPart): Promise<void> | null {
    const nowMs = this.#options.clock.monotonicMs();
    const isNeeded = part.compare.length > 0 && this.#observe(replica).wasRecent(nowMs, AFTER_OUTAGE_MS);
    return isNeeded ? this.#releaseEndedLocks(replica, part) : null;
  }

  async #releaseEndedLocks(replica: Replica, part: TxnPart): Promise<void> {
    const { host, endedLeases } = this.#options;
    // The records of a wide transaction may be too large to load.
    const compare = part.compare.slice(0, MAX_NARROW_TXN_KEYS);
    const reads = { compare, success: [], failure: [], idempotency: null, startedMs: 0 };
    const leased = await readState(host, replica, (machine) =>
      machine.withRecords(reads, () =>
        compare.flatMap(({ key }) => {
          const found = machine.lookup(key);
          return found.kind === 'found' && found.record.lease !== undefined ? { key, lease: found.record.lease } : [];
        }),
      ),
    );
    const calls = new StoreCalls(this.#options, background(HOLDER_CHECK_MS));
    await forEachLimited(leased ?? [], CONCURRENCY, ({ key, lease }) => endedLeases.releaseIfEnded(key, lease, calls));
  }
}
