/** Helpers for replacing a leader without letting it notice. */
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { without } from '../../../support/raft-frames.js';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.js';
import type { Stage } from '../scenario.js';
import type { WholeShard } from './healthy-shards.js';
import type { SlotWriter } from './slot-writer.js';

const ELECTION_MS = 5_000;

export interface Absence {
  readonly absent: ReplicaView;
  /** Resumes the old leader. It receives nothing from its group until the Raft filter is changed. */
  readonly end: () => void;
}

/** Drops the group's messages to the node until the Raft filter is changed. */
export function deafen({ network }: Stage, node: NodeId, group: GroupId): void {
  network.filterRaft((frame, _from, to) => (to === node ? without(frame, group, () => true) : frame));
}

export function standStill(stage: Stage, { id, leader }: WholeShard): Absence {
  const clock = stage.cluster.node(leader.node).clock!;
  deafen(stage, leader.node, id);
  clock.pause();
  return { absent: leader, end: () => clock.resume() };
}

/** Waits for a successor and writes the named key through it. Returns the successor, or null on failure. */
export async function overtake(
  { cluster, until }: Stage,
  absent: ReplicaView,
  writer: SlotWriter,
  name: string,
): Promise<ReplicaView | null> {
  const leader = (): ReplicaView | undefined => newestLeaderOf(cluster.replicas(), absent.group);
  if (!(await until(() => (leader()?.replica.term ?? 0) > absent.replica.term, ELECTION_MS))) return null;
  const successor = leader();
  return successor !== undefined && (await writer.put(successor.node, name, 10)) ? successor : null;
}
