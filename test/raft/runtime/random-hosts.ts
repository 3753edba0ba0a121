/**
 * A seeded simulation of real replica hosts with random faults and a minimal controller. It covers more than bare cores
 * (core/random-cluster.ts) and runs much faster than the full simulator (test/sim).
 */

import type { Entry, RaftSettings, Replica } from '../../../src/raft/index.ts';
import { LogClosedError, LogFullError } from '../../../src/raft/log/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { nextMemberStep, type ShardMember } from '../../../src/shardctrl/index.ts';
import { DurableLog } from '../../support/durable-log.ts';
import type { CrashKind } from '../../support/engine/sim-engine.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { recoverAfterPowerCut } from '../../support/sim-log.ts';
import { type Applied, ChainMachine } from './chain-machine.ts';
import { GroupModel } from './group-model.ts';
import { World, type WorldNode } from './world.ts';

const NODES = 5;
const GROUPS = 3;
/** Time allowed for recovery. Must exceed the 15 s timeout of a snapshot sent to a removed member. */
const RECOVERY_MS = 25_000;
const FAR = Number.POSITIVE_INFINITY;

const tinyLogs = (random: SeededRandom): Partial<RaftSettings> => ({
  snapshotLogBytes: random.pick([500, 3_000, 20_000]),
  catchUpLogBytes: random.pick([0, 5_000]),
  // -1 sends every snapshot as files.
  maxRowSnapshotBytes: random.fork('files').pick([-1, FAR]),
  maxInflightMessages: random.pick([1, 4, 64]),
  maxMessageBytes: random.pick([500, 5_000]),
  maxUncommittedBytes: random.pick([10_000, 100_000]),
  rowCacheBytes: random.pick([0, 1_000]),
});

/** Reports applied commands to the group's model. */
class WatchedMachine extends ChainMachine {
  readonly #model: GroupModel;

  constructor(model: GroupModel) {
    super();
    this.#model = model;
  }

  override apply(entry: Entry): Applied {
    const applied = super.apply(entry);
    this.#model.applied(Buffer.from(entry.data).toString(), applied);
    return applied;
  }
}

/** A random action and its relative weight. */
type Action = readonly [weight: number, run: () => void];

export class RandomHosts {
  readonly world: World;
  readonly #random: SeededRandom;
  readonly models: GroupModel[] = [];
  readonly #actions: readonly (() => void)[];
  readonly #failures: string[] = [];
  readonly #durable = new Map<WorldNode, DurableLog>();
  #nextReplica = 100;
  #nextText = 0;
  #recovering = false;
  readonly counts = {
    acknowledged: 0,
    reads: 0,
    crashes: 0,
    snapshots: 0,
    changes: 0,
    removed: 0,
    fullDisks: 0,
  };

  constructor(seed: number) {
    this.#random = new SeededRandom(`what befalls hosts ${seed}`);
    this.world = new World(`hosts ${seed}`, tinyLogs(this.#random), NODES);
    for (const node of this.world.nodes) {
      this.#durable.set(node, new DurableLog());
      node.newMachine = (group) => new WatchedMachine(this.models.find(({ id }) => id === group)!);
      this.#start(node);
    }
    for (let i = 0; i < GROUPS; i++) this.#createGroup();
    this.#actions = this.#pickActions();
  }

  /** Each run enables a random subset of faults, because some mask others. */
  #pickActions(): readonly (() => void)[] {
    const { network } = this.world;
    const random = this.#random;
    const any = (): WorldNode => random.pick(this.world.nodes);
    const faults: readonly Action[] = [
      [6, () => this.#crash(any())],
      [2, () => this.#crashSoon(any())],
      [1, () => this.#restartAll()],
      [3, () => this.#stop(any())],
      [3, () => any().proc?.clock.pause()],
      [1, () => any().proc?.clock.suspend()],
      [3, () => network.isolate(any().id, this.world.nodes)],
      [3, () => network.partition(any().id, any().id, random.chance(0.5))],
      [2, () => network.sever(any().id, any().id, random.pick([0, 100, 2_000]))],
      [3, () => this.#roughNetwork()],
      [3, () => this.#slowDown(any())],
      [3, () => this.#fill(any())],
      [6, () => this.#change()],
      [2, () => this.#abortChange()],
      [1, () => this.#replaceGroup()],
      [4, () => this.#transfer()],
    ];
    const actions: readonly Action[] = [
      [40, () => this.#propose()],
      [10, () => this.#read()],
      [10, () => this.#start(any())],
      [5, () => any().proc?.clock.resume()],
      [5, () => network.heal()],
      [4, () => this.#clearDiskFaults(any())],
      ...faults.filter(() => random.chance(0.7)),
    ];
    return actions.flatMap(([weight, run]) => Array.from({ length: weight }, () => run));
  }

  // ---- Steps

  async step(): Promise<void> {
    const random = this.#random;
    let events = random.int(0, 40);
    if (random.chance(0.4)) await this.world.scheduler.runWhile(() => events-- > 0, this.world.scheduler.nowMs + 100);
    else await this.world.scheduler.runFor(random.pick([1, 10, 50, 200]));
    this.#reconcile(random.pick([0, 0.3, 1]));
    random.pick(this.#actions)();
    this.#check();
  }

  #fail(what: string): void {
    this.#failures.push(what);
  }

  #check(): void {
    for (const node of this.world.nodes) {
      for (const event of node.events.splice(0)) {
        if (event.startsWith('error') && !event.includes('damaged')) this.#fail(`${node.id}: ${event}`);
        if (event.includes('restored from a snapshot')) this.counts.snapshots++;
      }
      // Writes blocked by a full disk are rejected when the log closes.
      const ended = node.fatals.find((error) => !(error instanceof LogClosedError));
      if (ended !== undefined) this.#fail(`${node.id} ended: ${ended.stack}`);
    }
    for (const { id, host } of this.world.running) {
      for (const model of this.models) {
        const replica = host.get(model.id);
        if (replica !== undefined) model.checkLeader(replica);
        const failed = host.failed(model.id);
        // A removal on a full disk may delete the engine before the log records it.
        if (
          failed !== undefined &&
          model.hosting.some(({ node, replica }) => node === id && host.matchesReplica(model.id, replica))
        )
          this.#fail(`${id}: group ${model.id} has failed: ${failed.reason}`);
      }
    }
    if (this.#failures.length > 0) throw new Error(`${this.#failures.join('\n')}\n${this.describe()}`);
  }

  #unlessGone(node: WorldNode, work: Promise<void>): void {
    const { proc } = node;
    work.catch((error: Error) => {
      const closed = error instanceof ProcessGone || error instanceof LogClosedError;
      if (node.proc === proc && !closed) this.#fail(`${node.id}: ${error.stack}`);
    });
  }

  // ---- Clients

  #replicaOf(model: GroupModel): { node: WorldNode; replica: Replica } | null {
    const hosts = this.world.running.flatMap((node) => {
      const replica = node.host.get(model.id);
      return replica === undefined ? [] : [{ node, replica }];
    });
    const leaders = hosts.filter(({ replica }) => replica.isLeader);
    const from = leaders.length > 0 && this.#random.chance(0.8) ? leaders : hosts;
    return from.length === 0 ? null : this.#random.pick(from);
  }

  #pickGroup(): GroupModel {
    return this.#random.pick(this.models.filter(({ retired }) => !retired));
  }

  #propose(): void {
    const model = this.#pickGroup();
    const at = this.#replicaOf(model);
    const size = this.#random.pick([1, 100, 1_000]);
    if (at !== null) for (let i = this.#random.int(1, 10); i > 0; i--) this.#write(model, at.replica, size);
  }

  #write(model: GroupModel, replica: Replica, size: number, ended = (_applied: boolean): void => undefined): void {
    const text = `k${this.#random.int(0, 9)}=${++this.#nextText}${'x'.repeat(size)}`;
    let answers = 0;
    const answered = (): void => {
      if (++answers > 1) this.#fail(`duplicate outcome for ${text}`);
    };
    replica.propose(Buffer.from(text), {
      applied: (result, index) => {
        answered();
        model.acknowledge(text, index, (result as Applied).chain);
        this.counts.acknowledged++;
        ended(true);
      },
      rejected: () => {
        answered();
        model.reject(text);
        ended(false);
      },
      unknown: () => {
        answered();
        ended(false);
      },
    });
  }

  #read(): void {
    const model = this.#pickGroup();
    const at = this.#replicaOf(model);
    if (at === null) return;
    const { acknowledged } = model;
    at.replica.read({
      ready: () => {
        const { index } = at.replica.machine as ChainMachine;
        if (index < acknowledged) this.#fail(`${at.node.id} reads group ${model.id} at ${index}, not ${acknowledged}`);
        this.counts.reads++;
      },
      rejected: () => undefined,
    });
  }

  // ---- Faults

  #start(node: WorldNode): void {
    if (node.proc !== null) return;
    const random = this.#random;
    node.logOptions = {
      durable: this.#durable.get(node)!,
      lost: (what) => this.#fail(`${node.id} has lost what was durable: ${what}`),
      segmentBytes: random.pick([8 * 1024, 64 * 1024]),
      maintenanceBytes: random.pick([1_024, 64 * 1024]),
    };
    const started = node.start();
    const { proc } = node;
    started.catch((error: Error) => {
      // The node crashed or ran out of space while opening its log. It is restarted later.
      const transient = error instanceof ProcessGone || error instanceof LogFullError;
      if (node.proc === proc && !transient) this.#fail(`${node.id}: ${error.stack}`);
    });
    if (!this.#recovering && random.chance(0.1)) this.#crashSoon(node);
  }

  #crash(node: WorldNode, kind: CrashKind = this.#random.pick(['kill', 'power-cut'])): void {
    if (node.proc === null) return;
    node.crash(kind);
    this.counts.crashes++;
  }

  /** Starts a graceful shutdown. */
  #stop(node: WorldNode): void {
    if (node.proc?.host != null) this.#unlessGone(node, node.stop());
  }

  /** Schedules a crash in the middle of a later operation. */
  #crashSoon(node: WorldNode): void {
    const random = this.#random;
    const kind = random.pick(['kill', 'power-cut'] as const);
    const die = (): void => {
      if (node.proc !== null) this.#crash(node, kind);
      // The log is not open yet.
      else if (kind === 'kill') node.disk.kill();
      else node.disk.crash();
    };
    const after = random.int(0, random.pick([3, 30, 300]));
    const continuations = random.chance(0.3) ? null : random.int(0, random.pick([0, 3, 15]));
    if (random.chance(0.5)) node.proc?.clock.interrupt({ after, continuations, die });
    else node.disk.interrupt({ after, fromNextFile: random.chance(0.3), die });
  }

  #restartAll(): void {
    for (const node of this.world.nodes) this.#crash(node);
    for (const node of this.world.nodes) this.#start(node);
  }

  #roughNetwork(): void {
    const random = this.#random;
    this.world.network.setFaults({
      loss: random.pick([0, 0.02, 0.2]),
      duplicate: random.pick([0, 0.1]),
      reorder: random.pick([0, 0.1]),
      reset: random.pick([0, 0.01]),
      delayMaxMs: random.pick([1, 20]),
    });
  }

  #slowDown(node: WorldNode): void {
    const random = this.#random;
    const syncMs = random.pick([2, 30, 300, 2_000]);
    node.proc?.log.setSyncLatency(syncMs / 4, syncMs);
    const slow = random.pick(['write', 'flush', 'open', 'remove', 'read']);
    const delayMs = random.pick([5, 100, 1_000]);
    node.engineDelayMs = (operation) => (operation === slow ? delayMs : 0.2);
  }

  #fill(node: WorldNode): void {
    const { disk } = node;
    if (this.#random.chance(0.3)) disk.lowOnSpaceWhile(() => true);
    else disk.limitTo(disk.usedBytes() + this.#random.pick([0, 500, 5_000, 20_000]));
    this.counts.fullDisks++;
  }

  #clearDiskFaults(node: WorldNode): void {
    node.disk.limitTo(FAR);
    node.disk.lowOnSpaceWhile(() => false);
    node.proc?.log.setSyncLatency(0.2, 2);
    node.engineDelayMs = () => 0.2;
  }

  #transfer(): void {
    this.#replicaOf(this.#pickGroup())?.replica.transferLeader(this.#random.pick(this.world.nodes).id);
  }

  // ---- Controller

  #newMembers(nodes: readonly WorldNode[]): readonly ShardMember[] {
    return nodes.map(({ id }) => ({ node: id, replica: this.#nextReplica++ }));
  }

  #createGroup(): void {
    const nodes = this.#random.shuffle(this.world.nodes).slice(0, this.#random.pick([1, 2, 3, 3, 3]));
    this.models.push(new GroupModel(this.models.length + 1, this.#newMembers(nodes), (what) => this.#fail(what)));
  }

  #replaceGroup(): void {
    this.#pickGroup().retired = true;
    this.#createGroup();
    this.counts.removed++;
  }

  /** Adds and removes random members. */
  #change(): void {
    const model = this.#pickGroup();
    if (model.change !== null) return;
    const random = this.#random;
    const { members } = model;
    const others = this.world.nodes.filter(({ id }) => members.every(({ node }) => node !== id));
    const joining = this.#newMembers(random.shuffle(others).slice(0, random.int(0, 2)));
    const staying = random.shuffle(members).slice(random.int(0, 2));
    const target = [...staying, ...joining];
    if (target.length > 0) model.change = { before: members, target };
  }

  #abortChange(): void {
    const model = this.#pickGroup();
    const { change } = model;
    if (change === null || change.abandoned !== undefined) return;
    model.change = { before: change.before, target: change.before, abandoned: change.target };
  }

  /** Runs each pending reconciliation step with the given probability. */
  #reconcile(probability: number): void {
    for (const model of this.models) {
      for (const node of this.world.running) if (this.#random.chance(probability)) this.#reconcileReplica(node, model);
      if (this.#random.chance(probability)) this.#drive(model);
    }
  }

  /** Creates or removes a node's replica to match the intended members. */
  #reconcileReplica(node: WorldNode, { id, hosting, members, hasInitialMembers }: GroupModel): void {
    const { host } = node;
    const own = hosting.find((member) => member.node === node.id);
    if (host.has(id)) {
      if (own === undefined || !host.matchesReplica(id, own.replica)) this.#unlessGone(node, host.remove(id));
    } else if (own !== undefined) {
      const all = members.map((member) => ({ id: member.replica, node: member.node }));
      const bootstraps = hasInitialMembers && members.includes(own);
      const made = bootstraps ? host.create(id, own.replica, all, own === members[0]) : host.join(id, own.replica);
      this.#unlessGone(node, made);
    }
  }

  /** Runs the next step of a membership change on a confirmed leader. */
  #drive(model: GroupModel): void {
    const { change } = model;
    if (change === null || model.retired) return;
    for (const { host } of this.world.running) {
      const replica = host.get(model.id);
      if (replica?.isReadyLeader !== true) continue;
      const ready = (): void => {
        if (model.change === change && replica.isReadyLeader) this.#takeStep(model, replica);
      };
      replica.read({ ready, rejected: () => undefined });
    }
  }

  #takeStep(model: GroupModel, replica: Replica): void {
    const change = model.change!;
    const { conf, confIndex, confSettled: settled, id: leader } = replica;
    const term = replica.status().term;
    const step = nextMemberStep(
      change,
      { conf, confIndex, settled, leader, term, learners: [], silent: [] },
      new Set(),
    );
    if (step.kind === 'change') replica.proposeConfChange(step.change, confIndex);
    else if (step.kind === 'transfer') replica.transferLeader(step.to);
    else if (step.kind === 'done') model.changed(change.target);
    else if (step.kind === 'taken') model.changed(change.abandoned!);
    if (model.change === null) this.counts.changes++;
  }

  // ---- Recovery

  /** Stops all faults and waits for convergence. Returns the time it took. */
  async recover(): Promise<number> {
    const { world } = this;
    this.#recovering = true;
    world.network.setFaults({ loss: 0, duplicate: 0, reorder: 0, reset: 0, delayMaxMs: 1 });
    world.network.heal();
    for (const node of world.nodes) {
      node.proc?.clock.interrupt(null);
      node.disk.interrupt(null);
      node.proc?.clock.resume();
      this.#clearDiskFaults(node);
    }
    const fromMs = world.scheduler.nowMs;
    const written = new Map<GroupModel, boolean>();
    while (!this.#settled(written)) {
      if (world.scheduler.nowMs > fromMs + RECOVERY_MS) throw new Error(`did not converge:\n${this.describe()}`);
      for (const node of world.nodes) this.#start(node);
      this.#reconcile(1);
      await world.scheduler.runFor(100);
      this.#check();
    }
    const tookMs = world.scheduler.nowMs - fromMs;
    await this.#end();
    return tookMs;
  }

  #settled(written: Map<GroupModel, boolean>): boolean {
    if (this.world.running.length < NODES || this.#streaming()) return false;
    const there = this.models.map((model) => this.#isSettled(model, written));
    return there.every(Boolean);
  }

  #streaming(): boolean {
    return this.world.nodes.some(({ engines }) => engines.openNames().some((name) => engines.openSnapshots(name) > 0));
  }

  #isSettled(model: GroupModel, written: Map<GroupModel, boolean>): boolean {
    const hosts = this.world.nodes.filter(({ host }) => host.has(model.id));
    if (model.change !== null && !model.retired) return false;
    const replicas = hosts.map(({ host }) => host.get(model.id));
    if (hosts.length !== model.hosting.length) return false;
    if (model.retired) return true;
    const leader = replicas.find((replica) => replica?.isReadyLeader === true);
    if (leader === undefined || leader.conf.voters.length !== hosts.length) return false;
    if (!written.has(model)) {
      written.set(model, false);
      this.#write(model, leader, 1, (applied) => (applied ? written.set(model, true) : written.delete(model)));
    }
    if (written.get(model) !== true) return false;
    const hashes = new Set(replicas.map((replica) => replica?.machine.stateHash()));
    return hashes.size === 1 && replicas.every((replica) => replica?.applied === leader.lastIndex);
  }

  /** Checks that removed groups left nothing in logs or engines. */
  async #end(): Promise<void> {
    const { world } = this;
    for (const node of world.nodes) {
      const hosted = [...node.host.groups()].sort();
      await world.run(node.stop());
      const stored = node.engines.names().map((name) => Number(/^g(\d+)-/.exec(name)![1]));
      const logged = [...recoverAfterPowerCut(node.disk, this.#random).keys()];
      for (const [where, groups] of Object.entries({ stored, logged }))
        if (`${groups.sort()}` !== `${hosted}`) this.#fail(`${node.id} hosts ${hosted}, and has ${where} ${groups}`);
    }
    this.#check();
  }

  describe(): string {
    const lines = this.world.running.flatMap(({ id, host }) =>
      this.models.flatMap((model) => {
        const replica = host.get(model.id);
        if (replica === undefined) return host.has(model.id) ? [`${id} g${model.id} busy`] : [];
        const { conf, progress, ...status } = replica.status();
        const ids = (members: readonly { id: number }[]): string => members.map((member) => member.id).join(',');
        const members = `voters=${ids(conf.voters)} outgoing=${ids(conf.outgoing)} learners=${ids(conf.learners)}`;
        return [`${id} g${model.id} ${members} ${JSON.stringify(status)} ${JSON.stringify(progress)}`];
      }),
    );
    const models = this.models.map(({ id, members, change, retired }) =>
      JSON.stringify({ id, members, change, retired }),
    );
    return [`at ${this.world.scheduler.nowMs} ms`, ...models, ...lines].join('\n');
  }
}
