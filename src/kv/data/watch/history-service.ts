/** The replica's side of a watch: serves history, samples and pinned records to this node and its peers. */

import { type GroupId, type Replica, type ReplicaHost, readBarrier } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import type { Components } from '../../cluster/components.ts';
import { awaitRangeUnlock } from '../../cluster/executor/locked-reads.ts';
import type { PinnedViews } from '../../cluster/replica/pinned-views.ts';
import { kvMachineOf, readState } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { awaitApplied } from '../../cluster/rpc/waiting.ts';
import type { PinnedRecords } from '../../storage/store/index.ts';
import type { Retention } from './retention.ts';
import { type HistoryPage, type Sample, watchMethods } from './watch-methods.ts';

const PAGE = { limit: 256, maxBytes: 64 * 1024, keysOnly: false } as const;

interface HistoryServiceOptions extends Components<'clock' | 'random' | 'host' | 'rpc' | 'maps'> {
  readonly retention: Pick<Retention, 'retain'>;
  readonly views: PinnedViews<PinnedRecords>;
  /** A replica that lags by more than this declines reads, so that watchers move to another one. */
  readonly maxStalenessMs: number;
}

export function serveHistory(options: HistoryServiceOptions): void {
  const { rpc, views, retention } = options;
  rpc.serve(watchMethods.read, (request) => read(options, request));
  rpc.serve(watchMethods.sample, (request) => sample(options, request));
  rpc.serve(watchMethods.page, async ({ view, range }) => {
    const page = await views.read(view, (records) => records.page({ ...range, ...PAGE }));
    if (page?.next === null) views.release(view);
    return page;
  });
  rpc.serve(watchMethods.renew, ({ view, isStalled }) => {
    views.renew(view, isStalled);
    return null;
  });
  rpc.serve(watchMethods.retain, ({ shard }) => {
    retention.retain(shard);
    return null;
  });
  rpc.serve(watchMethods.release, ({ view }) => {
    views.release(view);
    return null;
  });
}

function runningReplica(host: ReplicaHost, shard: GroupId): Replica | null {
  const replica = shard === CONTROLLER_GROUP ? undefined : host.get(shard);
  if (replica === undefined || replica.halted || replica.lastIndex === 0) return null;
  // While a snapshot is being installed, the applied index need not match the state machine. A page would then claim to
  // cover entries whose events it lacks, and the watcher would skip them.
  return replica.snapshotIncoming && !replica.isLeader ? null : replica;
}

async function read(
  { clock, host, maps, maxStalenessMs }: HistoryServiceOptions,
  { shard, after, maxBytes, waitMs }: RequestOf<typeof watchMethods.read>,
): Promise<HistoryPage | 'expired' | null> {
  const isRetired = maps.retiredHistory(shard) !== undefined;
  const replica = runningReplica(host, shard);
  if (replica === null) return isRetired && !host.has(shard) ? 'expired' : null;
  // A partitioned replica would report no events forever, so a stale one declines and the watcher tries another. A
  // retired shard may have no leader, but its history is final: any replica that has something after `after` will do.
  if (isRetired ? replica.applied <= after : replica.stalenessMs() > maxStalenessMs) return null;
  void replica.keepCurrent();
  if (replica.applied <= after && waitMs > 0)
    await awaitApplied(clock, replica, waitMs, (listener) => kvMachineOf(replica).history.onRound(listener));
  if (runningReplica(host, shard) !== replica || replica.applied < after) return null;
  return readState(host, replica, (machine) =>
    machine.query(() => {
      // The query may have waited for rows from the disk, during which a snapshot can replace the state.
      if (replica.machine !== machine || runningReplica(host, shard) !== replica) return null;
      const { history } = machine;
      if (after < history.floor) return 'expired';
      const { events, through } = history.read(after, maxBytes);
      const stalenessMs = isRetired ? 0 : Math.min(replica.stalenessMs(), Number.MAX_SAFE_INTEGER);
      return { events, through: through ?? replica.applied, more: through !== null, stalenessMs };
    }),
  );
}

async function sample(
  { clock, random, host, views, maxStalenessMs }: HistoryServiceOptions,
  { shard, range, pin, timeoutMs }: RequestOf<typeof watchMethods.sample>,
): Promise<Sample | null> {
  const deadline = new Deadline(clock, timeoutMs);
  const replica = runningReplica(host, shard);
  if (replica === null || replica.leaderAgeMs() > maxStalenessMs) return null;
  if (!(await readBarrier(replica, clock, timeoutMs))) return null;
  // A transaction is acknowledged before its participants have applied it. Wait for its locks, or a write that
  // completed before the watch began would be missing from the initial state and arrive as a change.
  const locked = await awaitRangeUnlock(clock, replica, range);
  if (locked !== null || runningReplica(host, shard) !== replica) return null;
  const machine = kvMachineOf(replica);
  // The random part keeps the name unique. A watcher may still hold a name from before this node restarted, and must
  // not read or release another watcher's view with it.
  const view = pin ? `${shard}/${replica.applied}/${random.next()}` : null;
  const state =
    view === null ? { index: replica.applied, served: machine.servedSlots() } : await views.pin(view, replica);
  // The watcher has stopped waiting and never learns the view's name, so the view would stay until its lease ends.
  if (view !== null && deadline.isExpired()) {
    views.release(view);
    return null;
  }
  // Entries may have been applied while the view was being pinned, so the handoff vector can be newer than the sample.
  // That is safe: it only grows, and a higher one can only make `isConsistentCut` reject the samples.
  return state === null ? null : { index: state.index, served: state.served, view, handoffs: [...machine.handoffs] };
}
