/** Decides how an outgoing snapshot is throttled. */
import type { RaftCore, ReplicaId } from '../../core/index.ts';
import type { ThrottledJob } from '../../ports.ts';
import type { ReplicaContext } from '../context/replica-context.ts';

/** A group with fewer voters cannot lose one. */
const REDUNDANT_VOTERS = 3;

/**
 * Returns null if the host has no throttle.
 * @param isOutrun true while the snapshot is not well ahead of the writes since its start
 */
export function startSnapshotJob(
  { core, group, environment }: ReplicaContext,
  to: ReplicaId,
  isOutrun: () => boolean,
): ThrottledJob | null {
  const { throttle } = environment;
  if (throttle === undefined) return null;
  const jobs = { repair: throttle.start('repair', { group }), snapshot: throttle.start('snapshot', { group }) };
  // Decided for each page, because a voter can fail during a slow move.
  const kindOf = () => (isRepair(core, to) ? 'repair' : 'snapshot');
  return {
    get step() {
      return jobs[kindOf()].step;
    },
    async pace(work) {
      const kind = kindOf();
      // A snapshot that writers outrun would exceed the limit for retained entries and start over, forever. A move only
      // keeps ahead of them, whereas a repair runs at full speed as soon as entries are retained.
      const isBehind = kind === 'repair' ? core.firstRetainedIndex < core.firstIndex : isOutrun();
      // A leader that has not committed yet may need this follower to serve at all.
      return isBehind || !core.hasCommittedInTerm() ? throttle.charge(kind, work) : jobs[kind].pace(work);
    },
    hold: () => jobs[kindOf()].hold(),
    cancel() {
      for (const job of Object.values(jobs)) job.cancel();
    },
  };
}

function isRepair(core: RaftCore, to: ReplicaId): boolean {
  const { voters } = core.conf;
  const lagging = core.status().progress.filter(({ id, recentActive }) => id === to || !recentActive);
  return voters.length < REDUNDANT_VOTERS || lagging.some(({ id }) => voters.some((voter) => voter.id === id));
}
