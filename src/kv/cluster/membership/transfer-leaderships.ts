/**
 * Transfers this node's leaderships: before a planned shutdown, so that no write waits for an election or ends with an
 * unknown outcome, and while the node is degraded.
 */
import { NO_REPLICA, type NodeId, type Replica } from '../../../raft/index.ts';
import type { Components } from '../components.ts';
import { Severity } from '../peers/node-health.ts';
import { delay } from '../rpc/waiting.ts';

const POLL_MS = 10;
/** Outlasts a wait for a lock, and a transaction's call to another shard. */
const MAX_FORWARDED_WAIT_MS = 3_000;
/** A degraded node waits this long before it transfers, so that heartbeats can show if its peers are degraded too. */
const SETTLE_MS = 1_000;
/** The interval between transfers of one group. Long, because a failed one blocks writes for an election timeout. */
const RETRY_MS = 5_000;

type TransferOptions = Components<'self' | 'clock' | 'host' | 'liveness' | 'health'>;

/**
 * Resolves when other nodes lead all local groups and no proposal is pending, or after `limitMs`.
 * @param hasForwardedWrites prolongs the wait to at most `MAX_FORWARDED_WAIT_MS`. A write that waits for a lock is not a
 *   proposal yet, but its sender would have to report an unknown outcome if this node exited without a response.
 */
export async function transferLeaderships(
  options: TransferOptions,
  limitMs: number,
  hasForwardedWrites = (): boolean => false,
): Promise<void> {
  const { self, host, clock, liveness } = options;
  const startMs = clock.monotonicMs();
  // A peer that has announced its stop may serve for long, and is then a good successor. If it is shutting down too, it
  // passes the leadership back. After the first term, only peers that stay are eligible, or the two would take turns.
  const firstTerms = new Map<Replica, number>();
  const isFirstTerm = (replica: Replica): boolean => firstTerms.getOrInsert(replica, replica.term) === replica.term;
  const stays = (node: NodeId): boolean => node !== self && !liveness.isStopping(node);
  const mayTransfer = (replica: Replica | undefined): boolean =>
    replica?.isLeader === true &&
    (isFirstTerm(replica) || replica.status().conf.voters.some(({ node }) => stays(node)));
  for (;;) {
    const leading = host.groups().filter((group) => mayTransfer(host.get(group)));
    const pending = host.groups().some((group) => hasPendingWork(host.get(group)));
    const waitedMs = clock.monotonicMs() - startMs;
    const awaitsTransfer = (leading.length > 0 || pending) && waitedMs < limitMs;
    const awaitsWrites = hasForwardedWrites() && waitedMs < MAX_FORWARDED_WAIT_MS;
    if (!awaitsTransfer && !awaitsWrites) return;
    for (const group of leading) {
      const replica = host.get(group)!;
      const transferee = pickTransferee(options, replica, (node) => isFirstTerm(replica) || stays(node));
      if (transferee !== null) replica.transferLeader(transferee);
    }
    await delay(clock, POLL_MS);
  }
}

/**
 * While this node is degraded, moves each of its leaderships to a healthier member that is up to date. A group whose
 * members are all as degraded keeps its leader.
 */
export function transferWhileDegraded(options: TransferOptions): void {
  const { self, clock, host, health } = options;
  const triedMs = new WeakMap<Replica, number>();
  let degradedMs: number | null = null;
  health.onPoll(() => {
    const nowMs = clock.monotonicMs();
    degradedMs = health.reportedProblemsOf(self).length === 0 ? null : (degradedMs ?? nowMs);
    if (degradedMs === null || nowMs - degradedMs < SETTLE_MS) return;
    // Under a bulk load every node falls behind now and then. Transferring each time would let no large snapshot finish.
    const isOnlyBehind =
      health.problemsOf(self).every(({ cause }) => cause === 'lagging') &&
      (health.slowness.report?.slow?.resource ?? 'apply') === 'apply';
    for (const group of host.groups()) {
      const replica = host.get(group)!;
      if (!replica.isLeader || nowMs - (triedMs.get(replica) ?? Number.NEGATIVE_INFINITY) < RETRY_MS) continue;
      const own = health.severity(self, group);
      // A peer that is not reported as slow may still be almost as slow as this node, so compare their delays.
      const isOnlySlow = own === Severity.Slow || health.problemOf(self, group)?.cause === 'disk_slow';
      const isBetter = (node: NodeId): boolean =>
        health.severity(node, group) < own && (!isOnlySlow || health.slowness.isSlowerThan(node));
      const to = pickTransferee(options, replica, (node, isCurrent) => isCurrent && isBetter(node));
      if (to === null || (isOnlyBehind && replica.hasDependentFollower)) continue;
      if (replica.transferLeader(to).ok) triedMs.set(replica, nowMs);
    }
  });
}

/**
 * True while the replica has pending proposals or knows no leader. Until a successor is elected, peers still forward
 * writes here. A running node rejects them, so they can be retried; after its exit their outcome would be unknown.
 */
function hasPendingWork(replica: Replica | undefined): boolean {
  if (replica === undefined || replica.failure !== null) return false;
  return replica.pendingProposals > 0 || replica.leaderNode === null;
}

/**
 * Returns the healthiest voter and, among equals, the most up-to-date one, since writes are blocked until the
 * transferee has the whole log. Returns null if no voter is eligible or a transfer is already in progress.
 * @param eligible `isCurrent` is true if the voter responds to the leader and has all committed entries
 */
function pickTransferee(
  { self, liveness, health }: TransferOptions,
  replica: Replica,
  eligible: (node: NodeId, isCurrent: boolean) => boolean,
): NodeId | null {
  const { conf, commit, progress, transferTo } = replica.status();
  if (transferTo !== NO_REPLICA) return null;
  const candidates = conf.voters.flatMap(({ id, node }) => {
    const { match, recentActive } = progress.find((member) => member.id === id)!;
    if (node === self || !liveness.isHealthy(node) || !eligible(node, recentActive && match >= commit)) return [];
    return { node, match, severity: health.severity(node, replica.group) };
  });
  return candidates.sort((a, b) => a.severity - b.severity || b.match - a.match)[0]?.node ?? null;
}
