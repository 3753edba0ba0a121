/** The interface of invariants over replica state, and helpers that they share. */
import type { Replica } from '../../../src/raft/index.ts';

export interface ReplicaView {
  readonly node: string;
  readonly group: number;
  readonly replica: Replica;
}

/** Returns any ready leader of the group, possibly a deposed one. */
export const leaderOf = (views: readonly ReplicaView[], group: number): ReplicaView | undefined =>
  views.find((view) => view.group === group && view.replica.isReadyLeader);

/** Returns the ready leader with the highest term. */
export const newestLeaderOf = (views: readonly ReplicaView[], group: number): ReplicaView | undefined =>
  views
    .filter((view) => view.group === group && view.replica.isReadyLeader)
    .reduce<ReplicaView | undefined>((a, b) => (a === undefined || b.replica.term > a.replica.term ? b : a), undefined);

/**
 * True if the replica's state matches its applied index: it is neither corrupt nor switching to a snapshot. A leader
 * never switches, although it may still have a half-received snapshot from its predecessor.
 */
export const hasUsableState = ({ failure, snapshotIncoming, role }: Replica): boolean =>
  failure === null && (!snapshotIncoming || role === 'leader');

export interface ClusterState {
  readonly nowMs: number;
  /** Replicas of all running processes, including paused ones. */
  readonly replicas: readonly ReplicaView[];
  /** Replicas whose role, term, log or state machine changed since this invariant's previous check. */
  readonly changed: readonly ReplicaView[];
}

export interface Invariant {
  readonly name: string;
  /** For periodic invariants: called every period, even if no replica has changed. */
  sample?(): void;
  /** Returns the violation, or null. */
  check(state: ClusterState): string | null;
}

export const groupName = (group: number): string => (group === 0 ? 'controller' : `s${group}`);
