/**
 * Checks that a new voter was a learner first and had nearly caught up (Raft dissertation, section 4.2.1). Otherwise
 * commits could stall as soon as it counts towards the quorum.
 */
import type { Replica, ReplicaId } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, isWhole, nameOf, type ReplicaView } from '../invariant.js';

/** Allowed lag. The implementation allows one or two heartbeats of 100 ms. */
const WHILE_MS = 1_000;
const KEPT_MS = 30_000;

interface Moment {
  readonly atMs: number;
  readonly last: number;
  readonly commit: number;
}

interface Known {
  confIndex: number;
  voters: ReadonlySet<ReplicaId>;
  readonly moments: Moment[];
}

export class Promotions implements Invariant {
  readonly name = 'voters have caught up';
  readonly #known = new WeakMap<Replica, Known>();
  /** By group: the initial voters and every replica that has been a learner. */
  readonly #probed = new Map<number, Set<ReplicaId>>();

  check(state: ClusterState): string | null {
    for (const view of state.changed) {
      if (!isWhole(view.replica)) continue;
      const wrong = this.#look(view, state);
      if (wrong !== null) return wrong;
    }
    return null;
  }

  #look(view: ReplicaView, state: ClusterState): string | null {
    const { group, replica } = view;
    const { conf, confIndex, commit, lastIndex, role } = replica;
    const known = this.#known.get(replica);
    const leads = role === 'leader';
    if (known !== undefined && known.confIndex === confIndex) {
      if (leads) remember(known.moments, state.nowMs, lastIndex, commit);
      else known.moments.length = 0;
      return null;
    }
    const probed = this.#probed.get(group) ?? new Set(conf.voters.map(({ id }) => id));
    this.#probed.set(group, probed);
    for (const { id } of conf.learners) probed.add(id);
    const voters = new Set(conf.voters.map(({ id }) => id));
    this.#known.set(replica, { confIndex, voters, moments: known?.moments ?? [] });
    if (known === undefined || !leads) return null;
    for (const id of voters) {
      if (known.voters.has(id)) continue;
      const node = replica.nodeOf(id);
      if (!probed.has(id)) return `${node} is a voter of ${nameOf(group)} and was never a learner`;
      const newcomer = state.replicas.find((other) => other.group === group && other.node === node);
      const due = committedBefore(known.moments, confIndex);
      if (newcomer !== undefined && newcomer.replica.lastIndex < due)
        return `${node} became a voter of ${nameOf(group)} at ${confIndex} with a log up to ${newcomer.replica.lastIndex}, expected ${due}`;
    }
    return null;
  }
}

function remember(moments: Moment[], atMs: number, last: number, commit: number): void {
  const before = moments.at(-1);
  if (before?.last === last && before.commit === commit) return;
  moments.push({ atMs, last, commit });
  while (moments[0]!.atMs < atMs - KEPT_MS) moments.shift();
}

/** Returns the leader's commit index `MAX_LAG_MS` before it appended the entry, or 0 if unknown. */
function committedBefore(moments: readonly Moment[], entry: number): number {
  const first = moments.findIndex(({ last }) => last >= entry);
  // If the first sample has the entry, its append time is unknown.
  if (first <= 0) return 0;
  const untilMs = moments[first]!.atMs - WHILE_MS;
  return moments.findLast(({ atMs }) => atMs <= untilMs)?.commit ?? 0;
}
