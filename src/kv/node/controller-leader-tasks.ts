/**
 * The chores of the controller's leader: the first entry of a new cluster, nodes whose addresses have changed, and the
 * driver of the plan. All of it stops with the leadership; what matters is in the controller's log.
 */

import type { Clock, EventSink, NodeId, Random, Replica, ReplicaHost, Timer } from '../../raft/index.js';
import {
  BalanceDriver,
  type ControllerCommand,
  type ControllerPort,
  type ControllerProposalOutcome,
  type ControllerResult,
  type ControllerStateMachine,
  controllerMembers,
  type LoadPort,
  MemberDriver,
  type NodeEntry,
  PlanDriver,
  type ShardPort,
} from '../../shardctrl/index.js';
import { CONTROLLER } from '../cluster/controller-client.js';
import { controllerMachineOf, proposeToController } from '../cluster/controller-service.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import { describeBalance } from '../load/balance-view.js';
import type { DuplicateNodeDetector } from '../peers/duplicate-node-detector.js';
import type { NodeLiveness } from '../peers/node-liveness.js';
import { readBarrier } from '../rpc/waiting.js';

const TICK_MS = 100;
const READ_BARRIER_TIMEOUT_MS = 2_000;
/** How long a node has been there again before leaderships come back to it. */
const STABLE_AFTER_MS = 10_000;

const BOOTSTRAP_MISMATCH_HINT =
  'Give all of them the same, empty the data_dir of those that began with others, and start these again';

export interface ControllerLeaderTasksOptions {
  readonly self: NodeEntry;
  readonly clock: Clock;
  readonly random: Random;
  readonly host: ReplicaHost;
  readonly proposalClock: ProposalClock;
  readonly shards: ShardPort;
  readonly loads: LoadPort;
  readonly liveness: NodeLiveness;
  readonly bootstrap: {
    readonly nodes: ReadonlyMap<NodeId, string>;
    readonly shards: number;
    readonly replicas: number | null;
  } | null;
  /** The members of the controller with which this node has begun it. */
  readonly initialVoters: () => readonly NodeId[];
  readonly duplicates: Pick<DuplicateNodeDetector, 'isDuplicated'>;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
}

export class ControllerLeaderTasks {
  readonly #options: ControllerLeaderTasksOptions;
  #plans: PlanDriver | null = null;
  #members: MemberDriver | null = null;
  #balance: BalanceDriver | null = null;
  #driverTerm = 0;
  /** The first entry that the controller refused: it would refuse the same again. */
  #rejectedBootstrap: string | null = null;
  /** What was told of nodes that do not agree on who founds the cluster. */
  #loggedMismatch: string | null = null;
  #busy = false;
  #closed = false;
  #timer: Timer | null = null;

  constructor(options: ControllerLeaderTasksOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = this.#options.clock.after(TICK_MS, () => this.#tick());
  }

  /** null: this node does not lead the controller. */
  get balance(): BalanceDriver | null {
    return this.#balance;
  }

  #tick(): void {
    if (this.#closed) return;
    this.check();
    this.#timer = this.#options.clock.after(TICK_MS, () => this.#tick());
  }

  /** Called when leadership may have changed, and now and then. */
  check(): void {
    const replica = this.#options.host.get(CONTROLLER);
    if (this.#closed || replica === undefined || !replica.isReadyLeader) {
      this.#stopDrivers();
      return;
    }
    if (this.#plans !== null && this.#driverTerm !== replica.term) this.#stopDrivers();
    const machine = controllerMachineOf(replica);
    if (machine.map() !== null && this.#plans === null) this.#startDrivers(replica);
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
      if (this.#options.duplicates.isDuplicated(known.id)) continue;
      const current = this.#currentEntry(known.id);
      if (current === undefined || current.incarnation !== known.incarnation || sameNode(current, known)) continue;
      await this.#propose(replica, { kind: 'register_node', node: current });
    }
  }

  /** Not from an earlier word: others may have led since, and have heard a later one. */
  #currentEntry(node: NodeId): NodeEntry | undefined {
    const { self, liveness } = this.#options;
    if (node === self.id) return self;
    return liveness.state(node) === 'healthy' ? liveness.lastHeartbeat(node)?.node : undefined;
  }

  /** Waits until every node has said who it is: their incarnations go into the first entry (F24, F25). */
  async #bootstrap(replica: Replica): Promise<void> {
    const { bootstrap, self, liveness, random } = this.#options;
    if (bootstrap === null) return;
    const nodes: NodeEntry[] = [];
    for (const id of [...bootstrap.nodes.keys()].sort()) {
      const heartbeat = liveness.lastHeartbeat(id);
      const node = id === self.id ? self : heartbeat?.node;
      // A node that is part of a cluster already is none of a new one (F28).
      if (node === undefined || (id !== self.id && heartbeat?.clusterId !== null)) return;
      nodes.push(node);
    }
    if (this.#hasVoterMismatch(nodes)) return;
    const { shards, replicas } = bootstrap;
    const attempt = JSON.stringify({ nodes, shards, replicas });
    if (attempt === this.#rejectedBootstrap) return;
    const clusterId = Array.from({ length: 32 }, () => Math.floor(random.next() * 16).toString(16)).join('');
    const proposed = await this.#propose(replica, { kind: 'init', clusterId, nodes, shards, replicas });
    // Not in the log, or nobody knows: a later round sees whether there is a map by then.
    if (proposed.kind !== 'applied') return;
    const { result } = proposed;
    if (result.kind === 'initialised') this.#options.event('info', 'a new cluster was made', { clusterId });
    const reason = bootstrapFailure(result);
    if (reason === null) return;
    this.#rejectedBootstrap = attempt;
    this.#options.event('error', 'no cluster can be made as bootstrap says', { reason, shards, replicas });
  }

  /**
   * Who counts other voters needs another majority: two leaders could decide at the same time. Configurations may differ from host to
   * host, and a node keeps the voters that it began with when its configuration is put right.
   */
  #hasVoterMismatch(nodes: readonly NodeEntry[]): boolean {
    const { self, liveness, initialVoters, event } = this.#options;
    const voters = controllerMembers(nodes.map(({ id }) => id)).map(({ node }) => node);
    const expected = voters.join(', ');
    const others = nodes.flatMap(({ id }) => {
      const actual = id === self.id ? initialVoters() : (liveness.lastHeartbeat(id)?.founders ?? voters);
      // Who joins gets a map like others, but a founder that joins would never begin its replica.
      const agrees = actual.join(', ') === expected || (actual.length === 0 && !voters.includes(id));
      return agrees ? [] : [`${id} has ${actual.length === 0 ? 'none' : actual.join(', ')}`];
    });
    const mismatch = others.length === 0 ? null : others.join('; ');
    if (mismatch !== null && mismatch !== this.#loggedMismatch) {
      const reason = `the controller's members would be ${expected}, but ${mismatch}`;
      event(
        'error',
        `no cluster can be made: nodes were started with different bootstrap.nodes. ${BOOTSTRAP_MISMATCH_HINT}`,
        { reason },
      );
    }
    this.#loggedMismatch = mismatch;
    return mismatch !== null;
  }

  #propose(replica: Replica, command: ControllerCommand): Promise<ControllerProposalOutcome> {
    return proposeToController(replica, this.#options.proposalClock, command);
  }

  #startDrivers(replica: Replica): void {
    const { clock, shards, event } = this.#options;
    const controller: ControllerPort = {
      state: () => controllerMachineOf(replica),
      propose: (command) => this.#propose(replica, command),
      onChange: (listener) => controllerMachineOf(replica).onChange(listener),
    };
    this.#driverTerm = replica.term;
    this.#plans = new PlanDriver({ clock, shards, controller, event });
    this.#plans.start();
    const healthy = (node: NodeId): boolean =>
      node === this.#options.self.id || this.#options.liveness.isReachable(node);
    const confirm = (): Promise<boolean> => readBarrier(replica, clock, READ_BARRIER_TIMEOUT_MS);
    const downForMs = (node: NodeId): number | null =>
      node === this.#options.self.id ? null : this.#options.liveness.downForMs(node);
    const steady = (node: NodeId): boolean => this.#isStable(node);
    this.#members = new MemberDriver({ clock, shards, controller, event, healthy, downForMs, steady, confirm });
    this.#members.start();
    this.#balance = new BalanceDriver({
      clock,
      loads: this.#options.loads,
      shards,
      state: () => controllerMachineOf(replica),
      propose: (command) => this.#propose(replica, command),
      event,
      healthy,
      confirm,
      explain: (standing) => `by itself: ${describeBalance(standing)}`,
      nowMs: () => this.#options.proposalClock.next(controllerMachineOf(replica).clockMs),
    });
    this.#balance.start();
  }

  #isStable(node: NodeId): boolean {
    const { liveness, self } = this.#options;
    if (node !== self.id && liveness.state(node) !== 'healthy') return false;
    return liveness.healthyForMs(node) >= STABLE_AFTER_MS;
  }

  #stopDrivers(): void {
    this.#plans?.stop();
    this.#plans = null;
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

/** null: there is a cluster. */
function bootstrapFailure(result: ControllerResult): string | null {
  switch (result.kind) {
    case 'initialised':
    case 'already_initialised':
      return null;
    case 'plan_impossible':
      return result.missing;
    case 'refused':
      return result.reason;
    default:
      return `the controller answers ${result.kind}`;
  }
}

function sameNode(a: NodeEntry, b: NodeEntry): boolean {
  const labels = (node: NodeEntry): string => JSON.stringify(Object.entries(node.labels).sort());
  return a.http === b.http && a.peer === b.peer && labels(a) === labels(b);
}
