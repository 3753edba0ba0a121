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

const EVERY_MS = 100;
const CONFIRM_MS = 2_000;
/** How long a node has been there again before leaderships come back to it. */
const STEADY_MS = 10_000;

const ALIKE = 'Give all of them the same, empty the data_dir of those that began with others, and start these again';

export interface ControllerKeeperOptions {
  readonly self: NodeEntry;
  readonly clock: Clock;
  readonly random: Random;
  readonly host: ReplicaHost;
  readonly stamp: ProposalClock;
  readonly shards: ShardPort;
  readonly loads: LoadPort;
  readonly hello: NodeLiveness;
  readonly bootstrap: {
    readonly nodes: ReadonlyMap<NodeId, string>;
    readonly shards: number;
    readonly replicas: number | null;
  } | null;
  /** The members of the controller with which this node has begun it. */
  readonly begunWith: () => readonly NodeId[];
  readonly twins: Pick<DuplicateNodeDetector, 'includes'>;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
}

export class ControllerLeaderTasks {
  readonly #options: ControllerKeeperOptions;
  #driver: PlanDriver | null = null;
  #members: MemberDriver | null = null;
  #balance: BalanceDriver | null = null;
  #driverTerm = 0;
  /** The first entry that the controller refused: it would refuse the same again. */
  #refusedFounding: string | null = null;
  /** What was told of nodes that do not agree on who founds the cluster. */
  #disagreement: string | null = null;
  #busy = false;
  #closed = false;
  #timer: Timer;

  constructor(options: ControllerKeeperOptions) {
    this.#options = options;
    this.#timer = options.clock.after(EVERY_MS, () => this.#round());
  }

  /** null: this node does not lead the controller. */
  get balance(): BalanceDriver | null {
    return this.#balance;
  }

  #round(): void {
    if (this.#closed) return;
    this.check();
    this.#timer = this.#options.clock.after(EVERY_MS, () => this.#round());
  }

  /** Called when leadership may have changed, and now and then. */
  check(): void {
    const replica = this.#options.host.get(CONTROLLER);
    if (this.#closed || replica === undefined || !replica.isReadyLeader) {
      this.#stopDriver();
      return;
    }
    if (this.#driver !== null && this.#driverTerm !== replica.term) this.#stopDriver();
    const machine = controllerMachineOf(replica);
    if (machine.map() !== null && this.#driver === null) this.#startDriver(replica);
    if (this.#busy) return;
    this.#busy = true;
    this.#tend(replica, machine).then(
      () => {
        this.#busy = false;
      },
      (error: unknown) => {
        this.#busy = false;
        this.#options.failed(error);
      },
    );
  }

  async #tend(replica: Replica, machine: ControllerStateMachine): Promise<void> {
    const map = machine.map();
    if (map === null) {
      await this.#initialise(replica);
      return;
    }
    for (const known of map.nodes) {
      if (this.#options.twins.includes(known.id)) continue;
      const now = this.#nodeNow(known.id);
      if (now === undefined || now.incarnation !== known.incarnation || sameNode(now, known)) continue;
      await this.#propose(replica, { kind: 'register_node', node: now });
    }
  }

  /** Not from an earlier word: others may have led since, and have heard a later one. */
  #nodeNow(node: NodeId): NodeEntry | undefined {
    const { self, hello } = this.#options;
    if (node === self.id) return self;
    return hello.state(node) === 'healthy' ? hello.of(node)?.node : undefined;
  }

  /** Waits until every node has said who it is: their incarnations go into the first entry (F24, F25). */
  async #initialise(replica: Replica): Promise<void> {
    const { bootstrap, self, hello, random } = this.#options;
    if (bootstrap === null) return;
    const nodes: NodeEntry[] = [];
    for (const id of [...bootstrap.nodes.keys()].sort()) {
      const heard = hello.of(id);
      const node = id === self.id ? self : heard?.node;
      // A node that is part of a cluster already is none of a new one (F28).
      if (node === undefined || (id !== self.id && heard?.clusterId !== null)) return;
      nodes.push(node);
    }
    if (this.#disagree(nodes)) return;
    const { shards, replicas } = bootstrap;
    const founding = JSON.stringify({ nodes, shards, replicas });
    if (founding === this.#refusedFounding) return;
    const clusterId = Array.from({ length: 32 }, () => Math.floor(random.next() * 16).toString(16)).join('');
    const proposed = await this.#propose(replica, { kind: 'init', clusterId, nodes, shards, replicas });
    // Not in the log, or nobody knows: a later round sees whether there is a map by then.
    if (proposed.kind !== 'applied') return;
    const { result } = proposed;
    if (result.kind === 'initialised') this.#options.event('info', 'a new cluster was made', { clusterId });
    const reason = whyNotMade(result);
    if (reason === null) return;
    this.#refusedFounding = founding;
    this.#options.event('error', 'no cluster can be made as bootstrap says', { reason, shards, replicas });
  }

  /**
   * Who counts other voters needs another majority: two leaders could decide at the same time. Configurations may differ from host to
   * host, and a node keeps the voters that it began with when its configuration is put right.
   */
  #disagree(nodes: readonly NodeEntry[]): boolean {
    const { self, hello, begunWith, event } = this.#options;
    const founders = controllerMembers(nodes.map(({ id }) => id)).map(({ node }) => node);
    const expected = founders.join(', ');
    const others = nodes.flatMap(({ id }) => {
      const begun = id === self.id ? begunWith() : (hello.of(id)?.founders ?? founders);
      // Who joins gets a map like others, but a founder that joins would never begin its replica.
      const agrees = begun.join(', ') === expected || (begun.length === 0 && !founders.includes(id));
      return agrees ? [] : [`${id} has ${begun.length === 0 ? 'none' : begun.join(', ')}`];
    });
    const disagreement = others.length === 0 ? null : others.join('; ');
    if (disagreement !== null && disagreement !== this.#disagreement) {
      const reason = `the controller's members would be ${expected}, but ${disagreement}`;
      event('error', `no cluster can be made: nodes were started with different bootstrap.nodes. ${ALIKE}`, { reason });
    }
    this.#disagreement = disagreement;
    return disagreement !== null;
  }

  #propose(replica: Replica, command: ControllerCommand): Promise<ControllerProposalOutcome> {
    return proposeToController(replica, this.#options.stamp, command);
  }

  #startDriver(replica: Replica): void {
    const { clock, shards, event } = this.#options;
    const controller: ControllerPort = {
      state: () => controllerMachineOf(replica),
      propose: (command) => this.#propose(replica, command),
      onChange: (listener) => controllerMachineOf(replica).onChange(listener),
    };
    this.#driverTerm = replica.term;
    this.#driver = new PlanDriver({ clock, shards, controller, event });
    this.#driver.start();
    const healthy = (node: NodeId): boolean => node === this.#options.self.id || this.#options.hello.isThere(node);
    const confirm = (): Promise<boolean> => readBarrier(replica, clock, CONFIRM_MS);
    const downForMs = (node: NodeId): number | null =>
      node === this.#options.self.id ? null : this.#options.hello.downForMs(node);
    const steady = (node: NodeId): boolean => this.#steady(node);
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
      nowMs: () => this.#options.stamp.next(controllerMachineOf(replica).clockMs),
    });
    this.#balance.start();
  }

  #steady(node: NodeId): boolean {
    const { hello, self } = this.#options;
    if (node !== self.id && hello.state(node) !== 'healthy') return false;
    return hello.healthyForMs(node) >= STEADY_MS;
  }

  #stopDriver(): void {
    this.#driver?.stop();
    this.#driver = null;
    this.#members?.stop();
    this.#members = null;
    this.#balance?.stop();
    this.#balance = null;
  }

  close(): void {
    this.#closed = true;
    this.#timer.cancel();
    this.#stopDriver();
  }
}

/** null: there is a cluster. */
function whyNotMade(result: ControllerResult): string | null {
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
