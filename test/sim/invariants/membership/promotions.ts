/**
 * Checks that a new voter was a learner first and had nearly caught up (Raft dissertation, section 4.2.1). Otherwise
 * commits could stall as soon as it counts towards the quorum.
 */
import type { Replica, ReplicaId } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant, type ReplicaView } from '../invariant.ts';

/** Allowed lag. The implementation allows one or two heartbeats of 100 ms. */
const MAX_LAG_MS = 1_000;
const KEPT_MS = 30_000;

interface Sample {
  readonly atMs: number;
  readonly last: number;
  readonly commit: number;
}

interface Known {
  confIndex: number;
  voters: ReadonlySet<ReplicaId>;
  readonly samples: Sample[];
}

export class Promotions implements Invariant {
  readonly name = 'voters have caught up';
  readonly #known = new WeakMap<Replica, Known>();
  /** By group: the initial voters and every replica that has been a learner. */
  readonly #eligible = new Map<number, Set<ReplicaId>>();

  check(state: ClusterState): string | null {
    for (const view of state.changed) {
      if (!hasUsableState(view.replica)) continue;
      const violation = this.#checkReplica(view, state);
      if (violation !== null) return violation;
    }
    return null;
  }

  #checkReplica(view: ReplicaView, state: ClusterState): string | null {
    const { group, replica } = view;
    const { conf, confIndex, commit, lastIndex, role } = replica;
    const known = this.#known.get(replica);
    const leads = role === 'leader';
    if (known !== undefined && known.confIndex === confIndex) {
      if (leads) remember(known.samples, state.nowMs, lastIndex, commit);
      else known.samples.length = 0;
      return null;
    }
    const eligible = this.#eligible.get(group) ?? new Set(conf.voters.map(({ id }) => id));
    this.#eligible.set(group, eligible);
    for (const { id } of conf.learners) eligible.add(id);
    const voters = new Set(conf.voters.map(({ id }) => id));
    this.#known.set(replica, { confIndex, voters, samples: known?.samples ?? [] });
    if (known === undefined || !leads) return null;
    for (const id of voters) {
      if (known.voters.has(id)) continue;
      const node = replica.nodeOf(id);
      if (!eligible.has(id)) return `${node} is a voter of ${groupName(group)} and was never a learner`;
      const promoted = state.replicas.find((other) => other.group === group && other.node === node);
      const expected = committedBefore(known.samples, confIndex);
      // The replica may be down or not created yet. The leader then has the last index that it acknowledged.
      const last = promoted?.replica.lastIndex ?? replica.status().progress.find((member) => member.id === id)!.match;
      if (last < expected)
        return (
          `${node} became a voter of ${groupName(group)} at ${confIndex} with ` +
          `a log up to ${last}, expected ${expected}`
        );
    }
    return null;
  }
}

function remember(samples: Sample[], atMs: number, last: number, commit: number): void {
  const before = samples.at(-1);
  if (before?.last === last && before.commit === commit) return;
  samples.push({ atMs, last, commit });
  while (samples[0]!.atMs < atMs - KEPT_MS) samples.shift();
}

/** Returns the leader's commit index `MAX_LAG_MS` before it appended the entry, or 0 if unknown. */
function committedBefore(samples: readonly Sample[], entry: number): number {
  const first = samples.findIndex(({ last }) => last >= entry);
  // If the first sample has the entry, its append time is unknown.
  if (first <= 0) return 0;
  const untilMs = samples[first]!.atMs - MAX_LAG_MS;
  return samples.findLast(({ atMs }) => atMs <= untilMs)?.commit ?? 0;
}
