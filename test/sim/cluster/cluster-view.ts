/** A read-only view into all nodes of the simulated cluster, with predicates for its health. */
import type { KvStateMachine } from '../../../src/kv/store/index.js';
import {
  type ControllerStateMachine,
  countSlots,
  groupsOf,
  type ShardMap,
  SlotState,
} from '../../../src/shardctrl/index.js';
import type { SimNetwork } from '../../support/network.js';
import { leaderOf, nameOf, type ReplicaView } from '../invariants/invariant.js';
import type { Watch } from '../invariants/replica-watcher.js';
import { newestMap } from './newest-map.js';
import type { SimNode } from './sim-node.js';

export class ClusterView {
  readonly nodes: readonly SimNode[];
  readonly #network: SimNetwork;
  readonly #watch: Watch;

  constructor(nodes: readonly SimNode[], network: SimNetwork, watch: Watch) {
    this.nodes = nodes;
    this.#network = network;
    this.#watch = watch;
  }

  node(id: string): SimNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  reaches(from: string, to: string): boolean {
    const { up, paused } = this.node(to);
    return up && !paused && !this.#network.blocked(from, to);
  }

  replicas(): readonly ReplicaView[] {
    this.#watch.refresh(this.nodes);
    return this.#watch.replicas;
  }

  /** Nodes removed from the cluster, according to the newest map. */
  gone(): readonly string[] {
    return newestMap(this.nodes)?.gone ?? [];
  }

  isSound(node: SimNode, gone: readonly string[] = this.gone()): boolean {
    const lost = this.nodes.flatMap(({ id, unreliable }) => (unreliable ? [id] : []));
    return node.started && mustServe(node) && !gone.includes(node.id) && !isStranded(node, [...gone, ...lost]);
  }

  /** Describes the data that finished moves, retired shards and removed replicas have left behind. */
  untidy(): readonly string[] {
    const left: string[] = [];
    for (const { node, group, replica } of this.replicas()) {
      if (group === 0 || !replica.isReadyLeader) continue;
      const machine = replica.machine as KvStateMachine;
      const count = countSlots(machine.slotsInState(SlotState.Purging)) + countSlots(machine.slotsWithLeftovers());
      if (count > 0) left.push(`s${group} on ${node} has ${count} slots to purge`);
    }
    const gone = this.gone();
    for (const sim of this.nodes) {
      const map = sim.node?.maps.map;
      if (map === undefined || map === null || !this.isSound(sim, gone)) continue;
      const due = groupsOn(map, sim.id);
      const hosted = [...sim.node!.host.groups()].sort((a, b) => a - b);
      if (hosted.join() !== due.join()) left.push(`${sim.id} hosts ${hosted.join(', ')}, not ${due.join(', ')}`);
      const files = [...new Set(sim.engines.map((name) => Number(/^g(\d+)-/.exec(name)?.[1])))].sort((a, b) => a - b);
      if (files.join() !== due.join() || sim.engines.length !== due.length)
        left.push(`${sim.id} has files ${sim.engines.join(', ')}, for ${due.join(', ')}`);
    }
    return [...left, ...this.#damagedAndGone(gone)];
  }

  /** Describes corrupt replicas that were replaced but are still tracked by their node. */
  #damagedAndGone(gone: readonly string[]): readonly string[] {
    return this.nodes.flatMap(({ id, node, harm }) => {
      const map = node?.maps.map ?? null;
      if (node === null || map === null || harm === 'wiped' || harm === 'old' || gone.includes(id)) return [];
      const due = groupsOn(map, id);
      const lost = node.host.unopenedGroups().filter((group) => !due.includes(group));
      return lost.map((group) => `${id} still tracks its removed corrupt replica of ${nameOf(group)}`);
    });
  }

  healthy(): boolean {
    const gone = this.gone();
    // A node with disk damage is not required to serve again.
    const sound = this.nodes.filter((node) => this.isSound(node, gone));
    if (!sound.every(({ node }) => node?.admin.readiness().ready === true)) return false;
    const led = new Set(this.replicas().flatMap((view) => (view.replica.isReadyLeader ? [view.group] : [])));
    const shards = sound[0]!.node!.maps.map?.shards ?? [];
    return led.has(0) && shards.length > 0 && shards.every((shard) => led.has(shard.id));
  }

  planOver(): boolean {
    const leader = leaderOf(this.replicas(), 0);
    if (leader === undefined) return false;
    const machine = leader.replica.machine as ControllerStateMachine;
    return machine.runningPlan() === null && machine.changes().length === 0 && machine.map()?.draining.length === 0;
  }

  /** True if the cluster is healthy and has no plan, membership change or cleanup pending. */
  inOrder(): boolean {
    return this.healthy() && this.planOver() && this.untidy().length === 0;
  }

  /** True if the replicas of each group have the same applied index. */
  agree(): boolean {
    const byGroup = new Map<number, number>();
    // A wiped node bootstraps a controller replica of its own, separate from the cluster.
    const astray = new Set([...this.nodes.flatMap(({ id, harm }) => (harm === 'wiped' ? [id] : [])), ...this.gone()]);
    for (const { node, group, replica } of this.replicas()) {
      if (replica.damage !== null || astray.has(node)) continue;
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
      this.agree() ? 'replicas agree' : 'replicas differ',
      ...this.untidy(),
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
function mustServe({ harm, node }: SimNode): boolean {
  if (harm !== 'old') return harm === 'none';
  const map = node?.maps.map?.shards ?? [];
  return [0, ...map.map(({ id }) => id)].every((group) => node?.host.damaged(group) === undefined);
}
