/** Derives from the controller state when each shard is to be verified, and the summary that operators see. */
import type { NodeId, ReplicaHost } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  type ControllerView,
  isFormed,
  isRestoring,
  MIN_VERIFY_EVERY_MS,
  type ShardEntry,
  sameReplicas,
  shardName,
  verifyIntervalMs,
} from '../../../shardctrl/index.ts';
import type { VerificationStatus } from '../../api/index.ts';
import { formatInterval } from '../../api/text/duration.ts';
import { controllerMachineOf } from '../../cluster/map/controller-service.ts';
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts';

/** A shard that is not clean is tried again this many times per interval: hourly by default. */
const RETRIES_PER_INTERVAL = 24;
/** Moving data postpones a verification by half an interval, and at least by this much. */
const MIN_POSTPONEMENT_MS = 60_000;
/** A verification is overdue once it is late by a whole interval, and at least by this much. */
const MIN_OVERDUE_MS = 3_600_000;
const MAX_PROBLEMS = 20;
const WORST_FIRST = ['differences', 'incomplete', 'pending', 'clean'] as const;

/** Returns the cluster time from which the shard is to be verified, or infinity if it must not be verified now. */
export function dueMs(state: ControllerView, shard: ShardEntry, isDown: (node: NodeId) => boolean): number {
  const everyMs = verifyIntervalMs(state.settings());
  const record = state.verification(shard.id);
  const changes = state.changes();
  const isChanging = !isFormed(shard) || changes.some(({ group }) => group === shard.id) || isRestoring(state.map());
  if (everyMs === null || record === undefined || isChanging) return Number.POSITIVE_INFINITY;
  // Moving data has priority, but for a limited time, or one stalled move would end all verification.
  const isMoving = state.runningPlan()?.status === 'running' || changes.length > 0 || (shard.rebuilds?.length ?? 0) > 0;
  const { result, attempt, sinceMs } = record;
  const fromMs = (attempt?.atMs ?? sinceMs) + (isMoving ? Math.max(everyMs / 2, MIN_POSTPONEMENT_MS) : 0);
  // While a member is down, an early retry would only be incomplete again.
  if (result === 'clean' || result === 'pending' || shard.members.some(({ node }) => isDown(node)))
    return fromMs + everyMs;
  // New members, as after a rebuild, have probably solved the problem.
  const replicas = shard.members.map(({ replica }) => replica);
  if (attempt === null || !sameReplicas(attempt.seen, replicas)) return fromMs;
  return fromMs + Math.max(everyMs / RETRIES_PER_INTERVAL, MIN_VERIFY_EVERY_MS);
}

/** Returns undefined if this node has no running replica of the controller, and below feature level 2. */
export function verificationStatusOf(
  host: ReplicaHost,
  clock: Pick<ClusterClock, 'nowMs' | 'dateOf'>,
): VerificationStatus | undefined {
  const replica = host.get(CONTROLLER_GROUP);
  if (replica?.failure !== null) return undefined;
  const state = controllerMachineOf(replica);
  const records = state.map()?.shards.flatMap(({ id }) => state.verification(id) ?? []) ?? [];
  if (records.length === 0) return undefined;
  const having = (result: VerificationStatus['result']) => records.filter((record) => record.result === result);
  const everyMs = verifyIntervalMs(state.settings());
  const lastMs = Math.max(...records.map(({ attempt }) => attempt?.atMs ?? 0));
  const sinceMs = Math.min(...records.map((record) => record.sinceMs));
  const [rebuilt] = records
    .flatMap(({ shard, rebuild }) => (rebuild === null ? [] : { shard, ...rebuild }))
    .sort((a, b) => b.atMs - a.atMs);
  return {
    every: everyMs === null ? null : formatInterval(everyMs),
    result: WORST_FIRST.find((result) => having(result).length > 0)!,
    ended: lastMs === 0 ? null : clock.dateOf(lastMs),
    age_s: lastMs === 0 ? null : Math.max(0, Math.floor((clock.nowMs() - lastMs) / 1_000)),
    oldest: clock.dateOf(sinceMs),
    overdue: everyMs !== null && clock.nowMs() > sinceMs + everyMs + Math.max(everyMs, MIN_OVERDUE_MS),
    shards: {
      clean: having('clean').length,
      differences: having('differences').length,
      incomplete: having('incomplete').length,
      pending: having('pending').length,
    },
    problems: [...having('differences'), ...having('incomplete')]
      .slice(0, MAX_PROBLEMS)
      .map(({ shard, result, detail }) => ({ shard: shardName(shard), result, detail: detail! })),
    last_rebuild: rebuilt
      ? { shard: shardName(rebuilt.shard), node: rebuilt.node, started: clock.dateOf(rebuilt.atMs) }
      : null,
  };
}
