/**
 * Before a node stops it gives its leaderships away: so no write of its shards waits for an election, and none that is
 * under way is left in doubt.
 */
import { type Clock, NO_REPLICA, type NodeId, type Replica, type ReplicaHost } from '../../raft/index.js';
import { delay } from '../rpc/waiting.js';

const POLL_MS = 10;

/**
 * Resolves when others lead all that this node hosts, and the writes that it took as a leader are answered; or after `limitMs`:
 * where nobody can take over, the node stops all the same.
 */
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
    const owing = host.groups().some((group) => owes(host.get(group)));
    if ((leading.length === 0 && !owing) || clock.monotonicMs() >= deadlineMs) return;
    for (const group of leading) {
      const replica = host.get(group)!;
      const heir = heirOf(replica, (node) => node !== self && healthy(node));
      if (heir !== null) replica.transferLeader(heir);
    }
    await delay(clock, POLL_MS);
  }
}

/** Until its successor is elected, others pass requests on to this node, and only it can tell them that it did nothing. */
function owes(replica: Replica | undefined): boolean {
  if (replica === undefined || replica.damage !== null) return false;
  return replica.pendingProposals > 0 || replica.leaderNode === null;
}

/**
 * The voter that lacks least of the log, since the shard takes no writes until it has all (F15); null: nobody can take over, or
 * somebody is about to. A transfer that came to nothing is followed by another one.
 */
function heirOf(replica: Replica, eligible: (node: NodeId) => boolean): NodeId | null {
  const { conf, progress, transferTo } = replica.status();
  if (transferTo !== NO_REPLICA) return null;
  const matchOf = new Map(progress.map(({ id, match }) => [id, match]));
  const heirs = conf.voters.filter(({ node }) => eligible(node));
  heirs.sort((a, b) => matchOf.get(b.id)! - matchOf.get(a.id)!);
  return heirs[0]?.node ?? null;
}
