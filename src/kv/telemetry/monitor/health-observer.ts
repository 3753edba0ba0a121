/** Logs changes of this node's readiness, its peers' reachability, the leaders of its replicas and the groups' majorities. */
import { every, type GroupId, type NodeId, type Replica, type Timer } from '../../../raft/index.ts';
import { isFirstWorker, nameOfWorker } from '../../../raft/transport/worker-id.ts';
import { groupName, groupsOf, hasMajority, isFormed, nodesOf } from '../../../shardctrl/index.ts';
import type { ReadinessView } from '../../api/index.ts';
import type { Components } from '../../cluster/components.ts';
import type { LossReports } from '../../cluster/peers/loss-reports.ts';
import { type Condition, ConditionLog } from './condition-log.ts';

const POLL_MS = 1_000;
/** The first map of a cluster lists the further workers of each node, which start only once that map exists. */
const WORKER_START_MS = 15_000;

export interface HealthObserverOptions extends Components<'self' | 'clock' | 'host' | 'maps' | 'liveness' | 'event'> {
  readonly readiness: () => ReadinessView;
  readonly losses: Pick<LossReports, 'corruptReplicas'>;
}

export class HealthObserver {
  readonly #options: HealthObserverOptions;
  readonly #conditions: ConditionLog<NodeId | GroupId>;
  readonly #majorities: ConditionLog<GroupId>;
  readonly #leaders = new WeakMap<Replica, { readonly node: NodeId; readonly changes: number }>();
  #timer: Timer | null = null;

  constructor(options: HealthObserverOptions) {
    this.#options = options;
    this.#conditions = new ConditionLog(options.clock, options.event);
    this.#majorities = new ConditionLog(options.clock, options.event);
  }

  start(): void {
    this.#timer = every(this.#options.clock, POLL_MS, () => this.#poll());
    this.#poll();
  }

  close(): void {
    this.#timer?.cancel();
  }

  /** Returns the other members of the cluster, and whether their heartbeats arrive. */
  peers(): { readonly peer: NodeId; readonly up: boolean }[] {
    const { self, maps, liveness } = this.#options;
    return (maps.map?.nodes ?? []).flatMap(({ id }) => (id === self ? [] : { peer: id, up: liveness.isHealthy(id) }));
  }

  /** Returns how often the replica has seen its leader replaced by another node. */
  leaderChanges(replica: Replica): number {
    return this.#leaders.get(replica)?.changes ?? 0;
  }

  /** Call when a replica's leader may have changed. Polling alone would miss short terms. */
  observeLeader(group: GroupId): void {
    const { self, host, maps } = this.#options;
    const replica = host.get(group);
    if (replica?.failure !== null || !maps.isActive(group)) return;
    const node = replica.leaderNode;
    // A replica that is joining or has been removed need not know the leader.
    if (node === null && !maps.membersOf(group).includes(self)) return;
    this.#conditions.observe(group, leaderCondition(replica));
    const last = this.#leaders.get(replica);
    if (node !== null && node !== last?.node)
      this.#leaders.set(replica, { node, changes: last ? last.changes + 1 : 0 });
  }

  #poll(): void {
    const { self, host, liveness, readiness } = this.#options;
    const peers = this.peers();
    const ids = [self, ...peers.map(({ peer }) => peer)];
    const groups = host.groups();
    for (const { peer, up } of peers) {
      const condition = peerCondition(
        peer,
        nameOfWorker(peer, ids, () => false),
        up,
      );
      const mayBeStarting = !isFirstWorker(peer) && liveness.lastHeartbeat(peer) === null;
      this.#conditions.observe(peer, mayBeStarting ? { ...condition, graceMs: WORKER_START_MS } : condition);
    }
    for (const group of groups) this.observeLeader(group);
    this.#conditions.observe(self, readinessCondition(self, readiness()));
    this.#conditions.retain([...ids, ...groups]);
    this.#observeMajorities();
  }

  /** Covers all groups, also those without a local replica, because a group may have no member left to report it. */
  #observeMajorities(): void {
    const { self, maps, liveness, losses } = this.#options;
    const nodes = maps.map?.nodes.map(({ id }) => id) ?? [];
    // A removed node is disconnected on purpose.
    if (maps.map === null || !nodes.includes(self)) return;
    const reachable = new Set(nodes.filter((node) => node === self || liveness.isReachable(node)));
    const groups = groupsOf(maps.map).filter(([, members]) => isFormed(members));
    for (const [group, members] of groups) {
      const canVote = (node: NodeId): boolean =>
        reachable.has(node) && !losses.corruptReplicas(node).some((corrupt) => corrupt.group === group);
      this.#majorities.observeChange(group, majorityCondition(group, hasMajority(nodesOf(members), canVote)));
    }
    this.#majorities.retain(groups.map(([group]) => group));
  }
}

function peerCondition(peer: NodeId, name: string, ok: boolean): Condition {
  const state = ok ? 'reachable' : 'unreachable';
  return { ok, message: `peer ${name} is ${state}`, fields: { event: `peer_${state}`, peer } };
}

function leaderCondition({ group, leaderNode: leader, term }: Replica): Condition {
  const name = groupName(group);
  return leader === null
    ? { ok: false, message: `${name} has no reachable leader`, fields: { event: 'leader_lost', group } }
    : { ok: true, message: `${name} is led by ${leader}`, fields: { event: 'leader_changed', group, leader, term } };
}

function majorityCondition(group: GroupId, ok: boolean): Condition {
  const name = groupName(group);
  return ok
    ? { ok, message: `${name} has a majority again`, fields: { event: 'majority_regained', group } }
    : { ok, isError: true, message: `${name} has no reachable majority`, fields: { event: 'majority_lost', group } };
}

function readinessCondition(self: NodeId, { checks }: ReadinessView): Condition {
  const [first, ...others] = checks.filter(({ ok }) => !ok);
  if (first === undefined) return { ok: true, message: `node ${self} is ready`, fields: { event: 'node_ready' } };
  const reason = `${first.name}: ${first.detail}${others.length === 0 ? '' : ` (and ${others.length} more)`}`;
  return { ok: false, message: `node ${self} is not ready`, fields: { event: 'node_not_ready', reason } };
}
