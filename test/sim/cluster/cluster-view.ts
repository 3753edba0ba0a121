/** A read-only view into all nodes of the simulated cluster, with predicates for its health. */
import type { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import {
  type ControllerStateMachine,
  groupOf,
  groupsOf,
  mayReuseId,
  type PlanState,
  rebuildsOf,
  type ShardMap,
} from '../../../src/shardctrl/index.ts';
import type { SimNetwork } from '../../support/network.ts';
import { groupName, leaderOf, type ReplicaView } from '../invariants/invariant.ts';
import type { ReplicaWatcher } from '../invariants/replica-watcher.ts';
import { newestMap } from './newest-map.ts';
import type { SimNode } from './sim-node.ts';

export class ClusterView {
  readonly nodes: readonly SimNode[];
  readonly #network: SimNetwork;
  readonly #watcher: ReplicaWatcher;

  constructor(nodes: readonly SimNode[], network: SimNetwork, watcher: ReplicaWatcher) {
    this.nodes = nodes;
    this.#network = network;
    this.#watcher = watcher;
  }

  node(id: string): SimNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  /** True if `to` receives messages from `from`. A paused node counts only if it has resumed after `sinceMs`. */
  reaches(from: string, to: string, sinceMs = Number.POSITIVE_INFINITY): boolean {
    const { up, paused, clock } = this.node(to);
    return up && (!paused || (clock?.awakeSinceMs ?? 0) > sinceMs) && !this.#network.blocked(from, to);
  }

  replicas(): readonly ReplicaView[] {
    this.#watcher.refresh(this.nodes);
    return this.#watcher.replicas;
  }

  /** Nodes removed from the cluster, according to the newest map, except those that must now join again. */
  removedNodes(): readonly string[] {
    const map = newestMap(this.nodes);
    return map?.gone.filter((id) => !this.#isReturning(map, this.node(id))) ?? [];
  }

  /** True for a new incarnation of a drained node, if it has the address of a member. */
  #isReturning(map: ShardMap, { id, incarnation, knownPeers }: SimNode): boolean {
    const isKnown = (peer: string): boolean => knownPeers.get(peer)?.address === this.node(peer).address;
    return mayReuseId(map, id, incarnation) && map.nodes.some((peer) => isKnown(peer.id));
  }

  mustServe(node: SimNode, gone: readonly string[] = this.removedNodes()): boolean {
    const lost = this.nodes.flatMap(({ id, unreliable }) => (unreliable ? [id] : []));
    return node.started && isDiskUsable(node) && !gone.includes(node.id) && !isStranded(node, [...gone, ...lost]);
  }

  /** Describes the data that transactions, finished moves, retired shards and removed replicas have left behind. */
  leftovers(): readonly string[] {
    const left: string[] = [];
    for (const { node, group, replica } of this.replicas()) {
      if (group === 0) continue;
      const machine = replica.machine as KvStateMachine;
      if (machine.unowned.phase !== null && replica.failure === null && this.mustServe(this.node(node)))
        left.push(`s${group} on ${node} is ${machine.unowned.phase} unowned rows`);
      if (!replica.isReadyLeader) continue;
      if (machine.txns.bytes > 0) left.push(`s${group} on ${node} has locks or transaction records`);
    }
    const gone = this.removedNodes();
    for (const sim of this.nodes) {
      const map = sim.node?.maps.map;
      if (map === undefined || map === null || !this.mustServe(sim, gone)) continue;
      const expected = groupsOn(map, sim.id);
      const hosted = [...sim.node!.host.groups()].sort((a, b) => a - b);
      if (hosted.join() !== expected.join())
        left.push(`${sim.id} hosts ${hosted.join(', ')}, not ${expected.join(', ')}`);
      if (sim.engines.openExports > 0) left.push(`${sim.id} keeps the checkpoint of a snapshot`);
      const files = [...new Set(sim.engines.names().map((name) => Number(/^g(\d+)-/.exec(name)?.[1])))].sort(
        (a, b) => a - b,
      );
      if (files.join() !== expected.join() || sim.engines.names().length !== expected.length)
        left.push(`${sim.id} has files ${sim.engines.names().join(', ')}, for ${expected.join(', ')}`);
    }
    return [...left, ...this.#corruptLeftovers(gone)];
  }

  /** Describes corrupt replicas that were replaced but are still tracked by their node. */
  #corruptLeftovers(gone: readonly string[]): readonly string[] {
    return this.nodes.flatMap(({ id, node, diskFault }) => {
      const map = node?.maps.map ?? null;
      if (node === null || map === null || diskFault === 'wiped' || diskFault === 'rolled_back' || gone.includes(id))
        return [];
      const expected = groupsOn(map, id);
      const lost = node.host.unopenedGroups().filter((group) => !expected.includes(group));
      return lost.map((group) => `${id} still tracks its removed corrupt replica of ${groupName(group)}`);
    });
  }

  healthy(): boolean {
    const gone = this.removedNodes();
    // A node with disk damage is not required to serve again.
    const serving = this.nodes.filter((node) => this.mustServe(node, gone));
    if (!serving.every(({ node }) => node?.admin.readiness().ready === true)) return false;
    const led = new Set(this.replicas().flatMap((view) => (view.replica.isReadyLeader ? [view.group] : [])));
    const shards = serving[0]!.node!.maps.map?.shards ?? [];
    return led.has(0) && shards.length > 0 && shards.every((shard) => led.has(shard.id));
  }

  isControllerIdle(): boolean {
    const leader = leaderOf(this.replicas(), 0);
    if (leader === undefined) return false;
    const machine = leader.replica.machine as ControllerStateMachine;
    if (this.#awaitsRebuild(machine.map())) return false;
    return machine.runningPlan() === null && machine.changes().length === 0 && machine.map()?.draining.length === 0;
  }

  /** The running plan. Null if there is none, or if the controller has no leader. */
  runningPlan(): PlanState | null {
    const machine = leaderOf(this.replicas(), 0)?.replica.machine as ControllerStateMachine | undefined;
    return machine?.runningPlan() ?? null;
  }

  /** True if a running member has a corrupt replica, or has yet to get the new one. */
  #awaitsRebuild(map: ShardMap | null): boolean {
    if (map === null) return false;
    const isCorrupt = map.nodes.some(({ id }) =>
      this.node(id)
        .node?.host.corrupt()
        .some(({ group }) => groupOf(map, group) !== undefined),
    );
    return isCorrupt || rebuildsOf(map).some(({ node }) => this.node(node).up);
  }

  /** True if the cluster is healthy and has no plan, membership change or cleanup pending. */
  isSettled(): boolean {
    return this.healthy() && this.isControllerIdle() && this.leftovers().length === 0 && this.slowNodes().length === 0;
  }

  /** The nodes that report being slower than their peers, and therefore keep no leadership. */
  slowNodes(): string[] {
    return this.nodes.flatMap(({ id, node }) => (node?.health.slowness.report.slow ? id : []));
  }

  /** True if the replicas of each group have the same applied index. */
  replicasAgree(): boolean {
    const byGroup = new Map<number, number>();
    // A wiped node bootstraps a controller replica of its own, separate from the cluster.
    const excluded = new Set([
      ...this.nodes.flatMap(({ id, diskFault }) => (diskFault === 'wiped' ? [id] : [])),
      ...this.removedNodes(),
    ]);
    for (const { node, group, replica } of this.replicas()) {
      if (replica.failure !== null || excluded.has(node)) continue;
      const applied = byGroup.get(group);
      if (applied !== undefined && applied !== replica.applied) return false;
      byGroup.set(group, replica.applied);
    }
    return true;
  }

  describe(): string {
    const notReady = this.nodes.flatMap(({ id, node }) =>
      (node?.admin.readiness().checks ?? [{ name: 'process', ok: false, detail: 'down' }])
        .filter((check) => !check.ok)
        .map((check) => `${id} ${check.name}: ${check.detail}`),
    );
    const leader = leaderOf(this.replicas(), 0);
    const machine = leader?.replica.machine as ControllerStateMachine | undefined;
    const plan = machine?.runningPlan();
    const batches = machine?.batches() ?? [];
    return [
      ...notReady,
      `changes ${JSON.stringify(machine?.changes() ?? [])}, draining ${machine?.map()?.draining}`,
      plan === null || plan === undefined
        ? 'no plan'
        : `plan ${plan.id} ${plan.status}, batches ${JSON.stringify(batches.map((b) => [b.move, b.phase, b.reason]))}`,
      this.replicasAgree() ? 'replicas agree' : 'replicas differ',
      ...this.leftovers(),
    ].join('; ');
  }
}

/** True if the node cannot join because all of its seed nodes were removed or lost. */
const isStranded = ({ joins, node }: SimNode, away: readonly string[]): boolean =>
  joins !== null && node?.maps.map === null && joins.every((id) => away.includes(id));

/** Returns the groups that the map places on this node. */
const groupsOn = (map: ShardMap, id: string): readonly number[] =>
  groupsOf(map).flatMap(([group, { members }]) => (members.some(({ node }) => node === id) ? [group] : []));

/** True for an undamaged node, and for a rolled-back one until the rollback is detected. */
function isDiskUsable({ diskFault, node }: SimNode): boolean {
  if (diskFault !== 'rolled_back') return diskFault === 'none';
  const map = node?.maps.map?.shards ?? [];
  return [0, ...map.map(({ id }) => id)].every((group) => node?.host.failed(group) === undefined);
}
