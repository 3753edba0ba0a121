/** The replica's side of snapshots: pins views, and gives them up before they cost the node too much. */
import { type DiskSpace, type GroupId, readBarrier, spareBytes } from '../../../raft/index.ts';
import { SNAPSHOT_LIMITS } from '../../api/data/snapshots.ts';
import { awaitRangeUnlock } from '../../cluster/executor/locked-reads.ts';
import { PinnedViews } from '../../cluster/replica/pinned-views.ts';
import { positionOf } from '../../cluster/replica/session-position.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { hasNameIn, keyRangeOf, type RecordSource, type RecordView } from '../../storage/store/index.ts';
import { overdueExpiry } from '../snapshot-reads/gone-keys.ts';
import type { SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import { type ViewReference, viewMethods } from './view-methods.ts';

/** The nodes that open snapshots limit their number. This bounds the views that those nodes have lost track of. */
const MAX_VIEWS = 65_536;

/** Longer than the pause between two urgent rounds of the compactor, and shorter than a request's default timeout. */
const YIELD_MS = 5_000;

export interface ViewResources {
  readonly diskSpace: () => DiskSpace;
  /** True while views of different times keep too many write buffers in memory. */
  readonly isShortOfMemory: () => boolean;
}

interface Holding {
  readonly client: string;
  readonly shard: GroupId;
  /** The view is given up when the free space falls below this. */
  readonly minFreeBytes: number;
}

/**
 * A view keeps the files of its time on disk. It may take half of the room that was left when it was pinned, so that
 * views never cause writes to be rejected. A disk that is nearly full already still allows an export.
 */
function minFreeBytesOf(space: DiskSpace): number {
  const roomBytes = spareBytes(space) > 0 ? spareBytes(space) : space.freeBytes;
  return space.freeBytes - roomBytes / 2;
}

export class ViewHolder {
  readonly views: PinnedViews<RecordView>;
  /** Counts the views that were given up, by cause. */
  readonly dropped = { disk: 0, memory: 0 };
  readonly #snapshots: SnapshotService;
  readonly #resources: ViewResources;
  readonly #holdings = new WeakMap<RecordView, Holding>();
  /** By shard, the time until which no view is pinned. */
  readonly #yieldsUntilMs = new Map<GroupId, number>();

  constructor(snapshots: SnapshotService, resources: ViewResources) {
    const { clock, host, rpc } = snapshots.options;
    this.#snapshots = snapshots;
    this.#resources = resources;
    this.views = new PinnedViews({
      clock,
      host,
      maxViews: MAX_VIEWS,
      lifetimeMs: SNAPSHOT_LIMITS.lifetimeMs,
      open: async (machine, { applied }) => machine.openRecordView(applied),
    });
    rpc.serve(viewMethods.pin, (request) => this.#pin(request));
    rpc.serve(viewMethods.lease, ({ ids, isKept }) => {
      for (const id of ids) this.views[isKept ? 'renew' : 'release'](id);
      return null;
    });
  }

  /** Resolves to null if the view is lost. */
  read<T>({ id, clockMs }: ViewReference, work: (source: RecordSource) => Promise<T>): Promise<T | null> {
    return this.views.read(id, (view) => work(view.at(clockMs)));
  }

  /** Gives up the views that take too much disk space or memory. Call it several times a second. */
  enforceLimits(): void {
    const held = this.views.entries().flatMap(([id, view]) => {
      const holding = this.#holdings.get(view);
      return holding === undefined ? [] : { id, ...holding };
    });
    if (held.length === 0) return;
    const { freeBytes } = this.#resources.diskSpace();
    for (const { id, minFreeBytes } of held) if (freeBytes < minFreeBytes) this.#drop(id, 'disk');
    if (!this.#resources.isShortOfMemory()) return;
    // One view of each shard always fits. The client that has the most loses the older half of them.
    for (const ofShard of Map.groupBy(held, ({ shard }) => shard).values()) {
      if (ofShard.length === 1) continue;
      const largest = Map.groupBy(ofShard, ({ client }) => client)
        .values()
        .reduce((a, b) => (b.length >= a.length ? b : a));
      for (const { id } of largest.slice(0, Math.ceil(largest.length / 2))) this.#drop(id, 'memory');
    }
  }

  /**
   * Gives up a shard's views, and pins none for a while. Its deleted data can be reclaimed only when no view is open, so
   * a client that kept opening snapshots would otherwise keep the disk full.
   */
  yieldShard(shard: GroupId): void {
    this.#yieldsUntilMs.set(shard, this.#snapshots.options.clock.monotonicMs() + YIELD_MS);
    for (const [id, view] of this.views.entries())
      if (this.#holdings.get(view)?.shard === shard) this.#drop(id, 'disk');
  }

  #drop(id: string, cause: keyof ViewHolder['dropped']): void {
    this.views.release(id);
    this.dropped[cause]++;
  }

  async #pin({ shard, id, client, ranges, timeoutMs }: RequestOf<typeof viewMethods.pin>) {
    const { host, clock, clusterClock, maps } = this.#snapshots.options;
    const replica = host.get(shard);
    if (replica === undefined || replica.halted) return null;
    if (clock.monotonicMs() < (this.#yieldsUntilMs.get(shard) ?? 0)) return null;
    // As in a list, this is read before the barrier, so that a timely renewal is in the view or in the leader's log.
    const overdueMs = clusterClock.overdueMs();
    if (!(await readBarrier(replica, clock, timeoutMs))) return null;
    const overdue = replica.isLeader ? overdueExpiry(replica, overdueMs) : null;
    const blockers = await Promise.all(ranges.map((range) => awaitRangeUnlock(clock, replica, keyRangeOf(range))));
    const holders = blockers.flatMap((blocker) => blocker?.holder ?? []);
    if (holders.length > 0)
      return { kind: holders.some((holder) => this.#snapshots.isStuck(holder)) ? 'stuck' : 'contended' } as const;
    if (replica.halted || replica.stopped || replica.failure !== null) return null;
    const index = this.#snapshots.mark(replica, timeoutMs);
    const isSettled = !hasNameIn(ranges, kvMachineOf(replica).txns.locks.keys());
    const position = positionOf(replica, maps);
    const view = await this.views.pin(id, replica);
    if (view === null) return null;
    this.#holdings.set(view, { client, shard, minFreeBytes: minFreeBytesOf(this.#resources.diskSpace()) });
    const nextExpiryMs = await this.views.read(id, () => view.nextExpiryMs());
    // A shard that cannot commit, for example with a full disk, still holds expired keys. Only its leader can tell them
    // from keys whose renewal is on its way.
    if (nextExpiryMs === null || (nextExpiryMs <= overdueMs && overdue === null)) {
      this.views.release(id);
      return null;
    }
    const clockMs = nextExpiryMs <= overdueMs ? Math.max(view.clockMs, overdue!.goneByMs) : view.clockMs;
    if (clockMs > view.clockMs) view.spared = view.spared.union(overdue!.written);
    const expiry = { clockMs, nextExpiryMs: Number.isFinite(nextExpiryMs) ? nextExpiryMs : null };
    return { kind: 'pinned', served: view.served, index, position, isSettled, ...expiry } as const;
  }
}
