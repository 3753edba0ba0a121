/** Decides how an outgoing snapshot is throttled. */
import type { RaftCore, ReplicaId } from '../../core/index.js';
import type { ThrottledJob } from '../../ports.js';
import type { ReplicaContext } from '../context/replica-context.js';

/** A group with fewer voters cannot lose one. */
const REDUNDANT_VOTERS = 3;

/** Returns null if the host has no throttle. */
export function startSnapshotJob({ core, environment }: ReplicaContext, to: ReplicaId): ThrottledJob | null {
  const { throttle } = environment;
  if (throttle === undefined) return null;
  const kind = isRepair(core, to) ? 'repair' : 'snapshot';
  const job = throttle.start(kind);
  // A snapshot that writers outrun would exceed the limit for retained entries and start over, forever. A leader that
  // has not committed yet may need this follower to serve at all.
  const isUrgent = (): boolean => core.firstRetainedIndex < core.firstIndex || !core.hasCommittedInTerm();
  return {
    get step() {
      return job.step;
    },
    pace: async (work) => (isUrgent() ? throttle.charge(kind, work) : job.pace(work)),
    cancel: () => job.cancel(),
  };
}

function isRepair(core: RaftCore, to: ReplicaId): boolean {
  const { voters } = core.conf;
  const lagging = core.status().progress.filter(({ id, recentActive }) => id === to || !recentActive);
  return voters.length < REDUNDANT_VOTERS || lagging.some(({ id }) => voters.some((voter) => voter.id === id));
}
