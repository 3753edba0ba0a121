/**
 * Whoever has once known which disk a node has talks to no other under that name, in this life or a later one, with a map or without (F25): the
 * votes and entries that he may count on are not on it.
 */
import type { NodeId, PeerAddress, PeerEvent } from '../../../../src/raft/index.js';

/** `known`: what the node has last put on its disk of the others. What is wrong, or null. */
export function strangeDisk(known: ReadonlyMap<NodeId, PeerAddress>, peer: NodeId, event: PeerEvent): string | null {
  const expected = known.get(peer)?.incarnation ?? null;
  if (event.kind !== 'up' || expected === null || event.incarnation === expected) return null;
  return `talks to ${peer} on disk ${event.incarnation}, and has known it on ${expected}`;
}
