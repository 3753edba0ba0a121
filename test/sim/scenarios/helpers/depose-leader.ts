/** How others go on without somebody who takes himself for the leader, and has no time to doubt it. */
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { without } from '../../../support/raft-frames.js';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.js';
import type { Stage } from '../scenario.js';
import type { WholeShard } from './healthy-shards.js';
import type { SlotWriter } from './slot-writer.js';

const ELECTION_MS = 5_000;

export interface Absence {
  readonly absent: ReplicaView;
  /** Lets him go on. He hears nothing of his group until the network's filter is changed. */
  readonly end: () => void;
}

/** The node hears nothing of that group until the network's filter is changed. */
export function deafen({ network }: Stage, node: NodeId, group: GroupId): void {
  network.filterRaft((frame, _from, to) => (to === node ? without(frame, group, () => true) : frame));
}

/** The leader's process stands still. */
export function standStill(stage: Stage, { id, leader }: WholeShard): Absence {
  const clock = stage.cluster.node(leader.node).clock!;
  deafen(stage, leader.node, id);
  clock.pause();
  return { absent: leader, end: () => clock.resume() };
}

/** The others elect one of them, who takes a write of that name. null: they have not got so far. */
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
