/** Helpers for replacing a leader without letting it notice. */
import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.ts';
import type { ScenarioContext } from '../scenario.ts';
import type { HealthyShard } from './healthy-shards.ts';
import type { SlotWriter } from './slot-writer.ts';

const ELECTION_MS = 5_000;

export interface StaleLeader {
  readonly deposed: ReplicaView;
  /** Resumes the old leader. It receives nothing from its group until the Raft filter is changed. */
  readonly end: () => void;
}

/** Drops the group's messages to the node until the Raft filter is changed. */
export function dropInbound({ network }: ScenarioContext, node: NodeId, group: GroupId): void {
  network.filterRaft((frame, _from, to) => (to === node ? dropMessages(frame, group, () => true) : frame));
}

export function pauseLeader(context: ScenarioContext, { id, leader }: HealthyShard): StaleLeader {
  const clock = context.cluster.node(leader.node).clock!;
  dropInbound(context, leader.node, id);
  clock.pause();
  return { deposed: leader, end: () => clock.resume() };
}

/** Waits for a successor and writes the named key through it. Returns the successor, or null on failure. */
export async function writeAtSuccessor(
  { cluster, until }: ScenarioContext,
  deposed: ReplicaView,
  writer: SlotWriter,
  name: string,
): Promise<ReplicaView | null> {
  const leader = (): ReplicaView | undefined => newestLeaderOf(cluster.replicas(), deposed.group);
  if (!(await until(() => (leader()?.replica.term ?? 0) > deposed.replica.term, ELECTION_MS))) return null;
  const successor = leader();
  return successor !== undefined && (await writer.put(successor.node, name, 10)) ? successor : null;
}
