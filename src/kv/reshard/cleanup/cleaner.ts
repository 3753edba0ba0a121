/**
 * Deletes the unowned rows of this node's replicas in the background, and then compacts their engines. Nothing here is
 * replicated. See docs/design/cleanup.md.
 */
import { every, type GroupId, type Replica, type Timer } from '../../../raft/index.ts';
import {
  NO_SLOTS,
  type PlanState,
  type SlotRanges,
  shardName,
  type UnownedRowHolders,
} from '../../../shardctrl/index.ts';
import type { CleanupView } from '../../api/admin/plans.ts';
import type { Components } from '../../cluster/components.ts';
import type { ControllerClient } from '../../cluster/map/controller-client.ts';
import { kvMachineOf, readState, shardReplicas } from '../../cluster/replica/state-access.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import { reclaimPace } from '../../cluster/throttle/reclaim-pace.ts';
import type { KvStateMachine } from '../../storage/store/index.ts';
import { cleanupMethods } from './cleanup-methods.ts';

const TICK_MS = 500;
const CONTROLLER_TIMEOUT_MS = 1_000;
/** The delay after an error, or after a long read or a full disk has prevented a compaction. */
const RETRY_MS = 5_000;
/**
 * A compaction that was interrupted skips the ranges with less garbage than this, and so the ranges it has done. If it
 * started over, a shard that takes longer to compact than the time between long reads would never finish.
 */
const RESUMED_GARBAGE_SHARE = 1 / 32;

type ReplicaCleanup = CleanupView['replicas'][number];

interface CleanerOptions extends Components<'self' | 'clock' | 'host' | 'rpc' | 'maps' | 'throttle'> {
  readonly controller: Pick<ControllerClient, 'plan'>;
  readonly shortOfSpace: () => boolean;
  readonly failed: (error: unknown) => void;
}

export class Cleaner {
  readonly #options: CleanerOptions;
  /** Separate, so that a deletion for which an import is waiting does not queue behind a compaction. */
  readonly #running = { deleting: new WeakSet<KvStateMachine>(), compacting: new WeakSet<KvStateMachine>() };
  /** The slots for which an import is waiting. */
  readonly #expedited = new WeakMap<KvStateMachine, SlotRanges>();
  /** The replicas whose last compaction was interrupted. */
  readonly #interrupted = new WeakSet<Replica>();
  /** Null if the controller did not respond. */
  #deferred: ReadonlySet<GroupId> | null = null;
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: CleanerOptions) {
    this.#options = options;
    options.rpc.serve(cleanupMethods.status, () => this.#status());
    options.rpc.serve(cleanupMethods.expedite, ({ shard, slots }) => this.#expedite(shard, slots));
  }

  start(): void {
    const { clock, failed } = this.#options;
    this.#timer = every(clock, TICK_MS, () => this.#tick().catch(failed));
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  #phaseOf(replica: Replica): ReplicaCleanup['phase'] | null {
    return this.#options.maps.retired.includes(replica.group) ? 'retained' : kvMachineOf(replica).unowned.phase;
  }

  #status(): ReplicaCleanup[] {
    return shardReplicas(this.#options.host).flatMap((replica) => {
      const phase = this.#phaseOf(replica);
      const { bytes } = kvMachineOf(replica).unowned;
      return phase === null ? [] : [{ shard: shardName(replica.group), node: this.#options.self, phase, bytes }];
    });
  }

  #expedite(shard: GroupId, slots: SlotRanges): UnownedRowHolders {
    const replica = shardReplicas(this.#options.host).find(({ group }) => group === shard);
    if (replica === undefined || !kvMachineOf(replica).unowned.marked.hasAnySlot(slots)) return 'none';
    this.#expedited.set(kvMachineOf(replica), slots);
    void this.#run(replica);
    return replica.isLeader ? 'leader' : 'followers';
  }

  async #tick(): Promise<void> {
    const due = shardReplicas(this.#options.host).filter(
      (replica) => ![null, 'retained'].includes(this.#phaseOf(replica)),
    );
    if (due.length === 0) return;
    const report = await this.#options.controller.plan(null, CONTROLLER_TIMEOUT_MS);
    this.#deferred = report === null ? null : deferredShards(report.plan);
    for (const replica of due) if (this.#mayClean(replica)) void this.#run(replica);
  }

  #mayClean({ group }: Replica): boolean {
    const { maps, shortOfSpace } = this.#options;
    if (this.#closed || maps.retired.includes(group)) return false;
    return this.#deferred?.has(group) === false || shortOfSpace();
  }

  /** Deletions take space at first, and a write to a full disk stops the node. */
  async #canWrite({ engine }: Replica): Promise<boolean> {
    return !this.#options.shortOfSpace() || engine.canFlush();
  }

  /** Works on the replica's current phase, unless that is already in progress. Never rejects. */
  async #run(replica: Replica): Promise<void> {
    const { clock, host, failed } = this.#options;
    const machine = kvMachineOf(replica);
    const { phase } = machine.unowned;
    if (phase === null || this.#running[phase].has(machine)) return;
    this.#running[phase].add(machine);
    try {
      await readState(host, replica, () => (phase === 'deleting' ? this.#delete(replica) : this.#compact(replica)));
    } catch (error) {
      if (this.#closed || replica.failure !== null) return;
      failed(error);
      await delay(clock, RETRY_MS);
    }
    this.#running[phase].delete(machine);
  }

  async #delete(replica: Replica): Promise<void> {
    const { throttle } = this.#options;
    const machine = kvMachineOf(replica);
    const { unowned, sweeper } = machine;
    const { group } = replica;
    const [routine, expedited] = [throttle.start('cleanup', { group }), throttle.start('expedited_cleanup', { group })];
    while ((await this.#canWrite(replica)) && unowned.phase === 'deleting') {
      const isExpedited = unowned.marked.hasAnySlot(this.#expedited.get(machine) ?? NO_SLOTS);
      if (!isExpedited && !this.#mayClean(replica)) break;
      const job = isExpedited ? expedited : routine;
      await job.pace(await sweeper.step(job.step));
    }
    this.#expedited.delete(machine);
  }

  async #compact(replica: Replica): Promise<void> {
    const { engine } = replica;
    const { sweeper } = kvMachineOf(replica);
    if (!(await this.#canWrite(replica))) return;
    const share = this.#interrupted.delete(replica) ? RESUMED_GARBAGE_SHARE : 0;
    const compact = async (): Promise<boolean> => (await engine.reclaim(share, reclaimPace(this.#options))) === 'done';
    if (await sweeper.compactWith(compact)) return;
    this.#interrupted.add(replica);
    await delay(this.#options.clock, RETRY_MS);
  }
}

/**
 * A shard that retires is dropped whole. The others wait for the end of a running plan, so that one pass covers all its
 * batches, and no work is spent on a replica that the plan moves to another node.
 */
function deferredShards(plan: PlanState | null): ReadonlySet<GroupId> {
  if (plan === null || plan.status === 'failed' || plan.status === 'cancelled') return new Set();
  const moving = plan.status === 'running' ? plan.moves.flatMap(({ from, to }) => [from, to]) : [];
  return new Set([...plan.retiring, ...moving]);
}
