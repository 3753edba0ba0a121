/**
 * Membership changes and the function that computes their next step. The step depends only on the target in the
 * controller log and the group's Raft configuration, so any controller leader can resume a change.
 *
 * New replicas catch up as learners (Raft dissertation, section 4.2.1). One joint change (section 4.3) then promotes
 * them and removes the outgoing voters, so redundancy never drops in between.
 *
 * `MemberChange` is stored as JSON; `Membership` and `MemberStep` are sent between nodes.
 */

import type {
  ConfChange,
  ConfChangeStep,
  ConfState,
  GroupId,
  Index,
  NodeId,
  ReplicaId,
  Term,
} from '../../raft/index.ts';
import type { ShardMember } from './shard-map.ts';

export interface MemberChange {
  /** Index of the controller log entry that started the change. */
  readonly id: number;
  readonly group: GroupId;
  /** The voters after the change. */
  readonly target: readonly ShardMember[];
  /** The voters before the change, restored if it is aborted. */
  readonly before: readonly ShardMember[];
  /** The group's desired size after the change. */
  readonly replicas: number;
  /** Present if the change replaces a replica on a down node. */
  readonly rebuild?: true;
  /** Human-readable reason, such as `n2 is being drained`. */
  readonly cause: string;
  readonly startedMs: number;
  /** Why the change was aborted, or null. Aborting resets `target` to `before`. */
  readonly givenUp: string | null;
  /** The original target of an aborted change, which the group may have reached anyway. */
  readonly abandoned?: readonly ShardMember[];
}

/** The cause of a change that moves a replica off a draining node. The state machine matches on this text. */
export const drainCause = (node: NodeId): string => `${node} is being drained`;

/** An automatic membership change that has not been proposed yet. */
export interface MemberProposal {
  readonly group: GroupId;
  readonly add: readonly NodeId[];
  readonly remove: readonly NodeId[];
  /** Present if the change also sets the group's desired size. */
  readonly replicas?: number;
  /** Present if the change replaces a replica on a down node. */
  readonly rebuild?: true;
  readonly cause: string;
}

/** A group's configuration, as reported by its leader. */
export interface Membership {
  readonly conf: ConfState;
  readonly confIndex: Index;
  /** True once the configuration survives any restart, so removed members are no longer needed for elections. */
  readonly settled: boolean;
  readonly leader: ReplicaId;
  readonly term: Term;
  /** Progress of the learners. */
  readonly learners: readonly LearnerProgress[];
  /** Voters that do not respond to the leader, even if their nodes are up. */
  readonly silent: readonly ReplicaId[];
  /** Voters that respond, but are far behind. Omitted if there are none. */
  readonly behind?: readonly ReplicaId[] | undefined;
  /** See `Replica.hasDependentFollower`. Omitted if false. */
  readonly hasDependentFollower?: true | undefined;
}

export interface LearnerProgress {
  readonly id: ReplicaId;
  /** Highest log index replicated to the learner. */
  readonly match: number;
  /** Number of committed entries it lacks. */
  readonly behind: number;
  /** Frames received of the snapshot in transfer; 0 if there is none. */
  readonly frames: number;
}

export type MemberStep =
  | { readonly kind: 'done' }
  /** The change was aborted, but the group had already applied it, so it stands. */
  | { readonly kind: 'taken' }
  /** The previous step is in flight or has not settled. */
  | { readonly kind: 'wait' }
  | { readonly kind: 'change'; readonly change: ConfChange }
  /** The leader is being removed. Transferring leadership first avoids an election timeout. */
  | { readonly kind: 'transfer'; readonly to: NodeId };

const has = (list: readonly { readonly id: ReplicaId }[], { replica }: ShardMember): boolean =>
  list.some((member) => member.id === replica);

const change = (steps: readonly ConfChangeStep[]): MemberStep => ({
  kind: 'change',
  change: { steps, transition: 'auto' },
});

const votersEqual = ({ voters }: ConfState, members: readonly ShardMember[]): boolean =>
  voters.length === members.length && members.every((member) => has(voters, member));

const WAIT: MemberStep = { kind: 'wait' };

/** `avoid` lists nodes that must not receive the leadership. */
export function nextMemberStep(
  { target, abandoned }: Pick<MemberChange, 'target' | 'abandoned'>,
  { conf, leader, settled }: Membership,
  avoid: ReadonlySet<NodeId>,
): MemberStep {
  if (conf.outgoing.length > 0) return WAIT;
  // Reverting would re-add removed replica ids, possibly on nodes that no longer exist.
  if (abandoned !== undefined && votersEqual(conf, abandoned)) return settled ? { kind: 'taken' } : WAIT;
  const wanted = (id: ReplicaId): boolean => target.some((member) => member.replica === id);
  // Learners left over from an aborted change.
  const strays = conf.learners.filter(({ id }) => !wanted(id));
  if (strays[0] !== undefined) return change([{ op: 'remove', id: strays[0].id }]);
  const missing = target.filter((member) => !has(conf.voters, member));
  const leaving = conf.voters.filter(({ id }) => !wanted(id));
  if (missing.length === 0 && leaving.length === 0) return settled ? { kind: 'done' } : WAIT;
  // This precedes the learners, because a new leader starts their snapshots over.
  if (leaving.some(({ id }) => id === leader)) {
    const successor = conf.voters.find(({ id, node }) => wanted(id) && !avoid.has(node));
    if (successor !== undefined) return { kind: 'transfer', to: successor.node };
  }
  const unknown = missing.find((member) => !has(conf.learners, member));
  if (unknown !== undefined) return change([{ op: 'add_learner', member: asMember(unknown) }]);
  const promotions = missing.map((member): ConfChangeStep => ({ op: 'add_voter', member: asMember(member) }));
  // If every voter leaves, the leader has no successor until the learners are promoted.
  if (leaving.length === conf.voters.length) return change(promotions);
  return change([...promotions, ...leaving.map(({ id }): ConfChangeStep => ({ op: 'remove', id }))]);
}

const asMember = ({ node, replica }: ShardMember) => ({ node, id: replica });

export const addedMembers = ({ before, target }: Pick<MemberChange, 'before' | 'target'>): readonly ShardMember[] =>
  target.filter(({ replica }) => !before.some((member) => member.replica === replica));
