/**
 * Runs the controller leader's background work: cluster bootstrap, updates of addresses and workers, and the plan,
 * membership and balance drivers. All of it stops when leadership is lost; the next leader resumes from the controller's log.
 */

import { type DurationHistogram, every, type NodeId, type Replica, readBarrier, type Timer } from '../../raft/index.ts';
import { inSameNode } from '../../raft/transport/worker-id.ts';
import {
  type AutomationStatus,
  BalanceDriver,
  CONTROLLER_GROUP,
  type ControllerCommand,
  type ControllerPort,
  type ControllerProposalOutcome,
  type ControllerResult,
  type ControllerStateMachine,
  type DriverOptions,
  followsDefaultRebuild,
  isRecovering,
  LEVEL_6,
  type LoadPort,
  MemberDriver,
  type NodeEntry,
  PlanDriver,
  type ReshardSpec,
  type ShardPort,
  sameNode,
  startUpgradeDriver,
  workerCountCommands,
} from '../../shardctrl/index.ts';
import { defaultShardsFor } from '../api/limits/cluster-limits.ts';
import type { Tracer } from '../api/telemetry/tracing.ts';
import type { DiskSpaceGuard } from '../cluster/capacity/disk-space-guard.ts';
import type { Components } from '../cluster/components.ts';
import { controllerMachineOf, proposeToController } from '../cluster/map/controller-service.ts';
import type { InitialMembers } from '../cluster/peers/initial-members.ts';
import type { LossReports } from '../cluster/peers/loss-reports.ts';
import type { Throttle } from '../cluster/throttle/throttle.ts';
import type { ProposalClock } from '../cluster/time/proposal-clock.ts';
import type { DiskUse } from '../maintenance/compaction/disk-use.ts';
import { describeBalance } from '../reshard/load/balance-view.ts';
import type { BootstrapSpec } from './node-options.ts';

const TICK_MS = 100;
const READ_BARRIER_TIMEOUT_MS = 2_000;
/** How long a node must have been healthy before leaderships are moved back to it. */
const STABLE_AFTER_MS = 10_000;

interface ControllerLeaderTasksOptions
  extends Components<'clock' | 'random' | 'host' | 'maps' | 'liveness' | 'health' | 'event'> {
  readonly self: NodeEntry;
  readonly workers: number;
  readonly proposalClock: ProposalClock;
  readonly shards: ShardPort;
  readonly loads: LoadPort;
  readonly prepareSplit: (spec: ReshardSpec) => Promise<ReshardSpec | string>;
  readonly diskGuard: DiskSpaceGuard;
  readonly diskUse: DiskUse;
  readonly bootstrap: BootstrapSpec | null;
  readonly defaultRebuildAfterMs: number | null | undefined;
  readonly supportedLevel: number;
  readonly initialMembers: Pick<InitialMembers, 'incarnations'>;
  readonly servesClients: (node: NodeId) => boolean;
  readonly losses: LossReports;
  /** Each starts a further driver, and returns a function that stops it. */
  readonly drivers: readonly ((options: DriverOptions) => () => void)[];
  readonly tracer: Tracer | undefined;
  readonly pauses: DurationHistogram;
  readonly throttle: Pick<Throttle, 'isLimiting'>;
  readonly failed: (error: unknown) => void;
}

export class ControllerLeaderTasks {
  readonly #options: ControllerLeaderTasksOptions;
  #plans: PlanDriver | null = null;
  #members: MemberDriver | null = null;
  #balance: BalanceDriver | null = null;
  readonly #driverStops: (() => void)[] = [];
  #driverTerm = 0;
  /** The bootstrap parameters that the controller last rejected, so that they are not proposed again. */
  #rejectedBootstrap: string | null = null;
  #busy = false;
  #closed = false;
  #timer: Timer | null = null;

  constructor(options: ControllerLeaderTasksOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = every(this.#options.clock, TICK_MS, () => this.check());
    this.#options.losses.onClaim(() => this.#members?.hurry());
  }

  /** Null unless this node leads the controller. */
  get balance(): BalanceDriver | null {
    return this.#balance;
  }

  /** Empty unless this node leads the controller. */
  get automation(): AutomationStatus {
    const all = [this.#members, this.#plans, this.#balance].flatMap((driver) => driver?.obstacles ?? []);
    // Two drivers may report the same plan.
    const obstacles = all.filter(({ task }, i) => all.findIndex((other) => other.task === task) === i);
    return { obstacles, irreplaceable: this.#members?.tracker.irreplaceable ?? new Map() };
  }

  /** Starts or stops the work to match the current leadership. Also runs periodically. */
  check(): void {
    const replica = this.#options.host.get(CONTROLLER_GROUP);
    if (
      this.#closed ||
      replica === undefined ||
      !replica.isReadyLeader ||
      isRecovering(controllerMachineOf(replica).map())
    ) {
      this.#stopDrivers();
      return;
    }
    if (this.#plans !== null && this.#driverTerm !== replica.term) this.#stopDrivers();
    const machine = controllerMachineOf(replica);
    if (machine.map() !== null && this.#plans === null) this.#startDrivers(replica);
    this.#plans?.replaceCorruptShard((group, member) => this.#options.losses.isCorrupt(group, member));
    if (this.#busy) return;
    this.#busy = true;
    this.#reconcile(replica, machine).then(
      () => {
        this.#busy = false;
      },
      (error: unknown) => {
        this.#busy = false;
        this.#options.failed(error);
      },
    );
  }

  async #reconcile(replica: Replica, machine: ControllerStateMachine): Promise<void> {
    const map = machine.map();
    if (map === null) {
      await this.#bootstrap(replica);
      return;
    }
    for (const known of map.nodes) {
      const current = this.#currentEntry(known.id);
      if (current === undefined || current.incarnation !== known.incarnation || sameNode(current, known)) continue;
      await this.#propose(replica, { kind: 'register_node', node: current });
    }
    for (const command of workerCountCommands(map, (node) => this.#workersOf(node)))
      await this.#propose(replica, command);
    const [settings, rebuildAfterMs] = [machine.settings(), this.#options.defaultRebuildAfterMs];
    if (rebuildAfterMs === undefined || rebuildAfterMs === settings.rebuildAfterMs) return;
    if (this.#options.maps.levelError === null && followsDefaultRebuild(settings))
      await this.#propose(replica, { kind: 'default_settings', rebuildAfterMs });
  }

  /** Ignores old heartbeats: another leader may have recorded newer addresses since. */
  #currentEntry(node: NodeId): NodeEntry | undefined {
    const { self, liveness } = this.#options;
    if (node === self.id) return self;
    return liveness.state(node) === 'healthy' ? liveness.lastHeartbeat(node)?.node : undefined;
  }

  #workersOf(node: NodeId): number | null {
    const { self, workers, liveness } = this.#options;
    if (inSameNode(node, self.id)) return workers;
    return liveness.state(node) === 'healthy' ? (liveness.lastHeartbeat(node)!.workers ?? 1) : null;
  }

  /** Proposes the first map once every initial member has sent a heartbeat, because the map needs their labels. */
  async #bootstrap(replica: Replica): Promise<void> {
    const { bootstrap, self, liveness, random, initialMembers } = this.#options;
    // The first entry sets the controller's clock.
    if (bootstrap === null || !this.#options.proposalClock.isSynced) return;
    const nodes: NodeEntry[] = [];
    const siblings: NodeEntry[] = [];
    for (const id of [...bootstrap.nodes.keys()].sort()) {
      const heartbeat = liveness.lastHeartbeat(id);
      const node = id === self.id ? self : heartbeat?.node;
      // A node that already belongs to a cluster cannot be part of a new one.
      if (node === undefined || (id !== self.id && heartbeat?.clusterId !== null)) return;
      // The heartbeat may come from a wiped node, which must not inherit the replicas of its predecessor.
      nodes.push({ ...node, incarnation: initialMembers.incarnations?.[id] ?? node.incarnation });
      siblings.push(...((id === self.id ? bootstrap : heartbeat)?.siblings ?? []));
    }
    const levels = nodes.flatMap(({ id }) => liveness.lastHeartbeat(id)?.supportedLevel ?? []);
    const level = Math.min(this.#options.supportedLevel, ...levels);
    if (level >= LEVEL_6) nodes.push(...siblings);
    const { replicas, autoSplitBytes } = bootstrap;
    const shards = bootstrap.shards ?? defaultShardsFor(nodes.length);
    const attempt = JSON.stringify({ nodes, shards, replicas });
    if (attempt === this.#rejectedBootstrap) return;
    const clusterId = Array.from({ length: 32 }, () => Math.floor(random.next() * 16).toString(16)).join('');
    const proposed = await this.#propose(replica, {
      kind: 'init',
      clusterId,
      nodes,
      shards,
      replicas,
      level,
      autoReplace: bootstrap.autoReplace ?? false,
      ...(autoSplitBytes !== undefined && { autoSplitBytes }),
    });
    // If the outcome is unknown, a later tick checks whether a map exists.
    if (proposed.kind !== 'applied') return;
    const { result } = proposed;
    if (result.kind === 'initialised') this.#options.event('info', 'cluster created', { cluster_id: clusterId });
    const reason = bootstrapFailure(result);
    if (reason === null) return;
    this.#rejectedBootstrap = attempt;
    this.#options.event('error', 'cannot create the cluster with these bootstrap settings', {
      reason,
      shards,
      replicas,
    });
  }

  #propose(replica: Replica, command: ControllerCommand): Promise<ControllerProposalOutcome> {
    return proposeToController(replica, this.#options.proposalClock, command);
  }

  #startDrivers(replica: Replica): void {
    const { self, clock, shards, loads, liveness, losses, proposalClock, event, tracer, pauses, throttle } =
      this.#options;
    const controller: ControllerPort = {
      state: () => controllerMachineOf(replica),
      propose: (command) => this.#propose(replica, command),
      onChange: (listener) => controllerMachineOf(replica).onChange(listener),
    };
    this.#driverTerm = replica.term;
    this.#plans = new PlanDriver({
      clock,
      shards,
      controller,
      event,
      tracer,
      pauses,
      hasClients: () => throttle.isLimiting,
    });
    this.#plans.start();
    for (const start of [startUpgradeDriver, ...this.#options.drivers]) {
      this.#driverStops.push(start({ clock, shards, controller, event }));
    }
    const healthy = (node: NodeId): boolean => node === self.id || liveness.isReachable(node);
    const confirm = (): Promise<boolean> => readBarrier(replica, clock, READ_BARRIER_TIMEOUT_MS);
    const downForMs = (node: NodeId): number | null => (node === self.id ? null : liveness.downForMs(node));
    const steady = (node: NodeId): boolean => this.#isStable(node);
    this.#members = new MemberDriver({
      clock,
      shards,
      controller,
      event,
      healthy,
      downForMs,
      steady,
      confirm,
      corruptReplicas: (node) => losses.corruptReplicas(node),
      unfitReplicas: (node) => losses.unfitReplicas(node),
      keepsUp: (node, group) =>
        !this.#options.diskGuard.isNearlyFull(node) && this.#options.health.problemOf(node, group) === undefined,
      measure: async (map) => (await this.#options.diskUse.measure(map)).capacity,
      isNearlyFull: (node) => this.#options.diskGuard.isNearlyFull(node),
      servesClients: this.#options.servesClients,
      claimants: (node) => losses.claimants(node),
      duplicates: (node) => losses.duplicates().flatMap((claim) => (claim.node === node ? claim.incarnation : [])),
      isStopping: (node) => liveness.isStopping(node),
    });
    this.#members.start();
    this.#balance = new BalanceDriver({
      clock,
      loads,
      shards,
      state: () => controllerMachineOf(replica),
      propose: (command) => this.#propose(replica, command),
      event,
      healthy,
      confirm,
      downForMs,
      shortageOf: async (command) =>
        (await this.#options.diskUse.prepareCheck(controllerMachineOf(replica), command))?.() ?? null,
      prepareSplit: this.#options.prepareSplit,
      explain: (status) => `automatic: ${describeBalance(status)}`,
      nowMs: () => proposalClock.next(controllerMachineOf(replica).clockMs),
    });
    this.#balance.start();
  }

  #isStable(node: NodeId): boolean {
    const { liveness, health, self } = this.#options;
    if (node !== self.id && liveness.state(node) !== 'healthy') return false;
    // As a leader, it would leave the member at the other end of the link without one.
    if (liveness.hasBrokenLink(node)) return false;
    return Math.min(liveness.healthyForMs(node), health.soundForMs(node)) >= STABLE_AFTER_MS;
  }

  #stopDrivers(): void {
    this.#plans?.stop();
    this.#plans = null;
    for (const stop of this.#driverStops.splice(0)) stop();
    this.#members?.stop();
    this.#members = null;
    this.#balance?.stop();
    this.#balance = null;
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
    this.#stopDrivers();
  }
}

/** Returns null if the cluster exists. */
function bootstrapFailure(result: ControllerResult): string | null {
  switch (result.kind) {
    case 'initialised':
    case 'already_initialised':
      return null;
    case 'plan_impossible':
      return result.missing;
    case 'rejected':
      return result.reason;
    default:
      return `unexpected controller result: ${result.kind}`;
  }
}
