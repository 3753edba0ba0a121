/**
 * Transfers this node's leaderships before a planned shutdown, so that no write waits for an election or ends with an
 * unknown outcome.
 */
import { type Clock, NO_REPLICA, type NodeId, type Replica, type ReplicaHost } from '../../../raft/index.js';
import { delay } from '../rpc/waiting.js';

const POLL_MS = 10;

/** Resolves when other nodes lead all local groups and no proposal is pending, or after `limitMs`. */
export async function transferLeaderships(
  host: ReplicaHost,
  clock: Clock,
  self: NodeId,
  healthy: (node: NodeId) => boolean,
  limitMs: number,
): Promise<void> {
  const deadlineMs = clock.monotonicMs() + limitMs;
  for (;;) {
    const leading = host.groups().filter((group) => host.get(group)?.isLeader === true);
    const pending = host.groups().some((group) => hasPendingWork(host.get(group)));
    if ((leading.length === 0 && !pending) || clock.monotonicMs() >= deadlineMs) return;
    for (const group of leading) {
      const replica = host.get(group)!;
      const transferee = pickTransferee(replica, (node) => node !== self && healthy(node));
      if (transferee !== null) replica.transferLeader(transferee);
    }
    await delay(clock, POLL_MS);
  }
}

/** Until a successor is elected, peers keep forwarding to this node, and only it can reject their writes safely. */
function hasPendingWork(replica: Replica | undefined): boolean {
  if (replica === undefined || replica.failure !== null) return false;
  return replica.pendingProposals > 0 || replica.leaderNode === null;
}

/**
 * Returns the most up-to-date voter, since writes are blocked until the transferee has the whole log. Returns null if
 * no voter is eligible or a transfer is already in progress.
 */
function pickTransferee(replica: Replica, eligible: (node: NodeId) => boolean): NodeId | null {
  const { conf, progress, transferTo } = replica.status();
  if (transferTo !== NO_REPLICA) return null;
  const matchOf = new Map(progress.map(({ id, match }) => [id, match]));
  const candidates = conf.voters.filter(({ node }) => eligible(node));
  candidates.sort((a, b) => matchOf.get(b.id)! - matchOf.get(a.id)!);
  return candidates[0]?.node ?? null;
}
