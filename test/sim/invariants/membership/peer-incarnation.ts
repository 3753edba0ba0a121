/**
 * Checks that a node never connects to a known peer id with a different incarnation, even after a restart or without a
 * map. The new disk lacks the votes and entries of the old one.
 */
import type { NodeId, PeerAddress, PeerEvent } from '../../../../src/raft/index.ts';

/** Returns the violation, or null. `known` is the node's persisted peer list. */
export function checkPeerIncarnation(
  known: ReadonlyMap<NodeId, PeerAddress>,
  peer: NodeId,
  event: PeerEvent,
): string | null {
  const expected = known.get(peer)?.incarnation ?? null;
  if (event.kind !== 'up' || expected === null || event.incarnation === expected) return null;
  return `connected to ${peer} with incarnation ${event.incarnation}, expected ${expected}`;
}
