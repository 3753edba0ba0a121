/**
 * Frees the disk space of deleted, overwritten and expired data on this node. A round compacts the logs, which is
 * quick, and then the engines. Nothing is replicated, so it also works without a leader.
 */
import * as z from 'zod';
import {
  every,
  type GroupId,
  type LogStorage,
  type NodeId,
  type RaftSettings,
  type ReclaimOutcome,
  type Replica,
  type ReplicaHost,
  type Timer,
} from '../../../raft/index.ts';
import { groupLabel } from '../../../shardctrl/index.ts';
import { type NodeCompactionView, nodeCompaction } from '../../api/admin/compaction.ts';
import type { Components } from '../../cluster/components.ts';
import { kvMachineOf, readState, shardReplicas } from '../../cluster/replica/state-access.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { delay, withTimeout } from '../../cluster/rpc/waiting.ts';
import { reclaimPace } from '../../cluster/throttle/reclaim-pace.ts';

/** Reports a node's progress. `start` first requests the compaction of one replica or all, and `cancel` withdraws all requests. */
export const compactionMethod = defineMethod(
  Method.Compaction,
  z.object({ start: z.union([z.int(), z.literal('all')]).nullable(), cancel: z.boolean().optional() }),
  nodeCompaction as z.ZodType<NodeCompactionView>,
);

const TICK_MS = 1_000;
/** A routine round samples every table even if there is no garbage, so the more live data, the rarer it has to be. */
const ROUTINE_PAUSE_MS_PER_BYTE = 30_000 / 2 ** 30;
/**
 * What a stopping node keeps of each log, as a share of the replica's files. It may lead after the restart, and without
 * a tail, a follower that stopped a moment earlier would need a whole snapshot.
 */
const STOP_TAIL_SHARE = 1 / 128;
/** A busy disk may delay the stop by this much. The next start then reads the logs, as after a crash. */
const STOP_LIMIT_MS = 3_000;
const STOP_POLL_MS = 100;

interface Policy {
  /** See `StateEngine.reclaim`. */
  readonly garbageShare: number;
  /** A Raft log is kept if it is at most this share of `snapshotLogBytes`. */
  readonly logShare: number;
  /** The pause after a round that took `roundMs`. */
  pauseMs(roundMs: number): number;
}

const ROUTINE: Policy = {
  garbageShare: 1 / 4,
  logShare: 1 / 64,
  pauseMs: (roundMs) => Math.min(Math.max(10_000, 5 * roundMs), 60_000),
};
const URGENT: Policy = { garbageShare: 1 / 32, logShare: 1 / 256, pauseMs: (roundMs) => Math.min(roundMs, 10_000) };
const REQUESTED: Policy = { garbageShare: 0, logShare: 0, pauseMs: () => 0 };

type Outcome = ReclaimOutcome | 'stopped' | 'failed';

const REASONS: Record<Exclude<Outcome, 'done'>, string> = {
  pinned: 'a backup, verification, snapshot transfer or other long read is using the data',
  disk_full: 'the disk is too full',
  busy: 'the engine is behind with its own compactions',
  stopped: 'the replica is stopped or being replaced',
  failed: "an error occurred; see the node's log",
};

interface CompactorOptions extends Components<'self' | 'clock' | 'host' | 'rpc' | 'throttle'> {
  readonly log: LogStorage;
  readonly raft: RaftSettings;
  readonly shortOfSpace: () => boolean;
  readonly isReachable: (node: NodeId) => boolean;
  /** Called when an open engine snapshot retains the group's garbage. */
  readonly onPinned: (group: GroupId) => void;
  /** Called when a compaction has been requested, before it begins. */
  readonly onRequested: () => void;
  readonly failed: (error: unknown) => void;
}

export class Compactor {
  readonly #options: CompactorOptions;
  readonly #requested = new Set<GroupId>();
  readonly #skipped = new Map<GroupId, string>();
  /** Each replica's log size at its last visit. */
  readonly #logBytes = new WeakMap<Replica, number>();
  /** Stays set for a tick after the last requested replica, while the write-ahead log shrinks. */
  #running = false;
  #lastRound: { readonly endMs: number; readonly durationMs: number };
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: CompactorOptions) {
    this.#options = options;
    this.#lastRound = { endMs: options.clock.monotonicMs(), durationMs: 0 };
    options.rpc.serve(compactionMethod, ({ start, cancel }) => {
      if (cancel) this.#cancel();
      if (start !== null) this.#request(start);
      return this.#status();
    });
  }

  start(): void {
    const { clock, failed } = this.#options;
    this.#timer = every(clock, TICK_MS, () => this.#tick().catch(failed));
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  /** Flushes the engines and shortens the logs, so that the next start has little to read. Never rejects. */
  async compactForRestart(): Promise<void> {
    const { clock, host, log, raft, isReachable } = this.#options;
    const minBytes = ROUTINE.logShare * raft.snapshotLogBytes;
    const compact = async (replica: Replica): Promise<void> => {
      const { engine, logBytes } = replica;
      if (logBytes <= minBytes || !(await engine.canFlush())) return;
      // This empties the engine's own log, even if the whole Raft log is kept.
      await engine.flush();
      // A member that is down may need any of the entries. Reading them again costs less than its snapshot would.
      if (replica.members.every(({ node }) => isReachable(node)))
        await replica.compactLog(Math.max(minBytes, STOP_TAIL_SHARE * (await engine.sizeBytes())));
      // The flush can make a compaction due, which would otherwise compete with catching up after the restart.
      while (!this.#closed && engine.isCompacting?.()) await delay(clock, STOP_POLL_MS);
    };
    const compacted = Promise.all(host.groups().map((group) => this.#visit(group, compact)));
    await withTimeout(clock, compacted, STOP_LIMIT_MS, null);
    log.shrink();
  }

  /** True if a requested compaction, a cleanup or the recovery from a full disk waits for the shard's snapshots. */
  needsSnapshotsClosed(shard: GroupId): boolean {
    const replica = this.#options.host.get(shard);
    if (replica?.failure !== null) return false;
    return (
      this.#requested.has(shard) || kvMachineOf(replica).unowned.phase === 'compacting' || replica.engine.full === true
    );
  }

  /** Queues a full compaction. Replicas that are already queued are not compacted twice. */
  #request(group: GroupId | 'all'): void {
    if (!this.#running) this.#skipped.clear();
    this.#running = true;
    const { host } = this.#options;
    for (const each of group === 'all' ? [...host.groups(), ...host.unopenedGroups()] : [group])
      this.#requested.add(each);
    this.#options.onRequested();
  }

  /** The replica that is being compacted is finished, because the engine cannot be interrupted. */
  #cancel(): void {
    for (const group of this.#requested) this.#skipped.set(group, 'cancelled by an operator');
    this.#requested.clear();
  }

  async #status(): Promise<NodeCompactionView> {
    const { self, host, log } = this.#options;
    const progress = {
      node: self,
      running: this.#running,
      pending: [...this.#requested].map(groupLabel),
      skipped: [...this.#skipped].map(([group, reason]) => ({ group: groupLabel(group), reason })),
    };
    const sizes = await Promise.all(host.groups().map((group) => stateBytesOf(host, group)));
    return { ...progress, state_bytes: sizes.reduce((sum, bytes) => sum + bytes, 0), log_bytes: log.stats().bytes };
  }

  async #tick(): Promise<void> {
    const { clock, host, shortOfSpace } = this.#options;
    this.#running = this.#requested.size > 0;
    const policy = this.#running ? REQUESTED : shortOfSpace() ? URGENT : ROUTINE;
    const startMs = clock.monotonicMs();
    if (startMs < this.#lastRound.endMs + policy.pauseMs(this.#lastRound.durationMs)) return;
    if (policy === ROUTINE && startMs < this.#lastRound.endMs + ROUTINE_PAUSE_MS_PER_BYTE * this.#liveBytes()) return;
    await this.#round([...(this.#running ? this.#requested : host.groups())], policy);
    const endMs = clock.monotonicMs();
    this.#lastRound = { endMs, durationMs: endMs - startMs };
  }

  #liveBytes(): number {
    return shardReplicas(this.#options.host).reduce((sum, replica) => sum + kvMachineOf(replica).sizeBytes(), 0);
  }

  async #round(groups: readonly GroupId[], policy: Policy): Promise<void> {
    const { log, onPinned } = this.#options;
    for (const group of groups) await this.#visit(group, (replica) => this.#compactLog(replica, policy));
    log.shrink();
    const pace = reclaimPace(this.#options);
    for (const group of groups) {
      if (policy === ROUTINE && this.#isBeingSwept(group)) continue;
      if (policy === REQUESTED && !this.#requested.has(group)) continue;
      const outcome = await this.#visit(group, ({ engine }) => engine.reclaim(policy.garbageShare, pace));
      if (outcome === 'pinned') onPinned(group);
      if (policy !== REQUESTED) continue;
      this.#requested.delete(group);
      if (outcome === 'done') this.#skipped.delete(group);
      else this.#skipped.set(group, REASONS[outcome]);
    }
  }

  /** Cleanup ends with a compaction of its own. Earlier ones would rewrite the same tables again and again. */
  #isBeingSwept(group: GroupId): boolean {
    return shardReplicas(this.#options.host).some((each) => each.group === group && kvMachineOf(each).sweeper.isInPass);
  }

  async #visit<T>(group: GroupId, work: (replica: Replica) => Promise<T>): Promise<T | 'stopped' | 'failed'> {
    const { host, failed } = this.#options;
    const replica = host.get(group);
    // A corrupt replica is left untouched for inspection.
    if (this.#closed || replica === undefined || replica.failure !== null) return 'stopped';
    try {
      return (await readState(host, replica, () => work(replica))) ?? 'stopped';
    } catch (error) {
      failed(error);
      return 'failed';
    }
  }

  async #compactLog(replica: Replica, policy: Policy): Promise<void> {
    if ((await this.#isLogDue(replica, policy)) && (await replica.engine.canFlush())) await replica.compactLog();
    this.#logBytes.set(replica, replica.logBytes);
  }

  /**
   * A busy log is compacted by its own size limit. A log that is small compared with the state is worth keeping,
   * because it spares a returning follower a snapshot.
   */
  async #isLogDue(replica: Replica, policy: Policy): Promise<boolean> {
    const { logBytes, engine } = replica;
    const minBytes = policy.logShare * this.#options.raft.snapshotLogBytes;
    if (logBytes <= minBytes) return false;
    if (policy !== ROUTINE) return true;
    const isBusy = Math.abs(logBytes - (this.#logBytes.get(replica) ?? 0)) > minBytes;
    return !isBusy && logBytes > policy.garbageShare * (await engine.sizeBytes());
  }
}

/** Returns the size of a replica's engine on disk, or 0 if it is closed. */
export async function stateBytesOf(host: ReplicaHost, group: GroupId): Promise<number> {
  const replica = host.get(group);
  return (replica && (await readState(host, replica, () => replica.engine.sizeBytes()))) ?? 0;
}
