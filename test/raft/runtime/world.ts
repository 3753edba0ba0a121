/** A cluster of real `ReplicaHost`s on simulated ports. Nodes keep their disks across `crash` and `start`. */
import { expect } from 'vitest';
import {
  Channel,
  type GroupId,
  type PeerAddress,
  type RaftSettings,
  type Replica,
  ReplicaHost,
  type SnapshotThrottle,
} from '../../../src/raft/index.ts';
import { decodeSnapshotFrame, type SnapshotFrame } from '../../../src/raft/runtime/snapshot/snapshot-codec.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { SimDisk } from '../../support/disk.ts';
import { SimEngines } from '../../support/engine/sim-engine.ts';
import type { SimEngineOperation } from '../../support/engine/sim-engine-handle.ts';
import { SimNetwork } from '../../support/network.ts';
import { SimLog, type SimLogOptions } from '../../support/sim-log.ts';
import { SimTransport } from '../../support/transport/sim-transport.ts';
import { ChainMachine, type ChainMachineOptions } from './chain-machine.ts';

export const GROUP = 7;

export const SETTINGS: RaftSettings = {
  heartbeatMs: 50,
  electionTimeoutMs: 500,
  snapshotLogBytes: 64 * 1024 * 1024,
  catchUpLogBytes: 8 * 1024 * 1024,
  maxRowSnapshotBytes: Number.POSITIVE_INFINITY,
  maxInflightMessages: 64,
  maxInflightBytes: 4 * 1024 * 1024,
  maxMessageBytes: 1024 * 1024,
  maxUncommittedBytes: 16 * 1024 * 1024,
  rowCacheBytes: 16 * 1024,
};

export interface NodeProcess {
  readonly clock: SimClock;
  readonly transport: SimTransport;
  readonly log: SimLog;
  host: ReplicaHost | null;
}

export type Outcome =
  | { readonly kind: 'applied'; readonly index: number; readonly chain: number }
  | { readonly kind: 'rejected'; readonly reason: string }
  | { readonly kind: 'unknown' };

export class WorldNode {
  readonly id: string;
  readonly disk: SimDisk;
  readonly engines: SimEngines;
  readonly #world: World;
  proc: NodeProcess | null = null;
  #starts = 0;
  /** Options for the state machines created from now on. */
  machine: ChainMachineOptions = {};
  newMachine: (group: GroupId) => ChainMachine = () => new ChainMachine(this.machine);
  /** Options for the log at the next start. */
  logOptions: Partial<SimLogOptions> = {};
  engineDelayMs: (operation: SimEngineOperation) => number = () => 0.2;
  maySendFiles = true;
  readonly fatals: Error[] = [];
  readonly events: string[] = [];
  /** Number of entries in each log write. */
  readonly appendSizes: number[] = [];
  /** Intercepts outgoing snapshot frames. Return false to drop one. */
  onSnapshotFrame: (frame: SnapshotFrame) => boolean = () => true;

  constructor(id: string, world: World) {
    this.id = id;
    this.#world = world;
    this.disk = new SimDisk({ random: world.random.fork(`disk ${id}`), name: id });
    this.engines = new SimEngines({
      clock: {
        monotonicMs: () => this.proc!.clock.monotonicMs(),
        wallMs: () => this.proc!.clock.wallMs(),
        after: (delayMs, run) => this.proc!.clock.after(delayMs, run),
        soon: (run) => this.proc!.clock.soon(run),
      },
      delayMs: (operation) => this.engineDelayMs(operation),
    });
    this.engines.checkRow = () => null;
  }

  get host(): ReplicaHost {
    if (this.proc?.host == null) throw new Error(`${this.id} is not running`);
    return this.proc.host;
  }

  get replica(): Replica {
    const replica = this.host.get(GROUP);
    if (replica === undefined) throw new Error(`${this.id} has no replica: ${this.host.failed(GROUP)?.reason}`);
    return replica;
  }

  get chain(): ChainMachine {
    return this.replica.machine as ChainMachine;
  }

  /** Resolves when the host is open. Simulated time must advance meanwhile. */
  async start(): Promise<void> {
    const { scheduler, network, random, peers, settings } = this.#world;
    const clock = new SimClock(scheduler);
    const stream = random.fork(`${this.id} life ${++this.#starts}`);
    const log = new SimLog({ disk: this.disk, clock, random: stream.fork('log'), ...this.logOptions });
    const transport = new SimTransport(network, {
      self: this.id,
      address: this.id,
      incarnation: `i-${this.id}`,
      clusterId: () => 'c',
      clock,
    });
    this.#tapSnapshots(transport);
    const append = log.append.bind(log);
    log.append = (write) => {
      this.appendSizes.push(write.entries.length);
      return append(write);
    };
    const proc: NodeProcess = { clock, transport, log, host: null };
    this.proc = proc;
    const fatal = (error: Error): void => {
      if (this.proc === proc) this.fatals.push(error);
    };
    log.onFailure(fatal);
    const host = await ReplicaHost.open({
      clock,
      random: stream.fork('host'),
      log,
      transport,
      engines: this.engines.forCurrentProcess(),
      throttle: this.#world.throttle,
      maySendFiles: () => this.maySendFiles,
      settings,
      newMachine: (group) => this.newMachine(group),
      changed: () => undefined,
      fatal,
      event: (level, text) => {
        if (this.proc === proc) this.events.push(`${level} ${text}`);
      },
    });
    proc.host = host;
    transport.setPeers(peers);
  }

  #tapSnapshots(transport: SimTransport): void {
    const send = transport.send.bind(transport);
    transport.send = (to, channel, frame) => {
      if (channel === Channel.Snapshot && !this.onSnapshotFrame(decodeSnapshotFrame(Buffer.from(frame))!)) return true;
      return send(to, channel, frame);
    };
  }

  crash(kind: 'kill' | 'power-cut' = 'power-cut'): void {
    const proc = this.proc!;
    this.proc = null;
    proc.clock.stop();
    this.#world.network.crash(this.id, kind === 'kill' ? 'process' : 'host');
    if (kind === 'kill') this.disk.kill();
    else this.disk.crash();
    this.engines.crash(this.#world.random.fork(`${this.id} crash ${this.#starts}`), kind);
  }

  /** Shuts down in production order: host, log, transport. */
  async stop(): Promise<void> {
    const proc = this.proc!;
    await proc.host!.close();
    await proc.log.close();
    await proc.transport.close();
    proc.clock.stop();
    // The node may have crashed and restarted in the meantime.
    if (this.proc !== proc) return;
    this.proc = null;
    // On a full disk the host can leave engines open; process exit closes them.
    this.engines.crash(this.#world.random.fork(`${this.id} stop ${this.#starts}`), 'kill');
  }

  propose(text: string): { outcome: Outcome | null } {
    const pending: { outcome: Outcome | null } = { outcome: null };
    const settle = (outcome: Outcome): void => {
      expect(pending.outcome, `duplicate outcome for ${text}`).toBeNull();
      pending.outcome = outcome;
    };
    this.replica.propose(Buffer.from(text), {
      applied: (result, index) => settle({ kind: 'applied', index, chain: (result as { chain: number }).chain }),
      rejected: (reason) => settle({ kind: 'rejected', reason }),
      unknown: () => settle({ kind: 'unknown' }),
    });
    return pending;
  }

  /** Starts a linearizable read that stores the result of `query`. */
  read<T>(query: (machine: ChainMachine) => T): { value: T | null; rejected: boolean } {
    const pending: { value: T | null; rejected: boolean } = { value: null, rejected: false };
    const replica = this.replica;
    replica.read({
      ready: () => {
        pending.value = query(replica.machine as ChainMachine);
      },
      rejected: () => {
        pending.rejected = true;
      },
    });
    return pending;
  }
}

export class World {
  readonly scheduler = new SimScheduler();
  /** For the nodes started from now on. */
  throttle: SnapshotThrottle | undefined;
  readonly random: SeededRandom;
  readonly network: SimNetwork;
  readonly settings: RaftSettings;
  readonly nodes: readonly WorldNode[];
  readonly peers: ReadonlyMap<string, PeerAddress>;

  constructor(seed: string, settings: Partial<RaftSettings> = {}, size = 3) {
    this.random = new SeededRandom(seed);
    this.network = new SimNetwork(this.scheduler, this.random);
    this.settings = { ...SETTINGS, ...settings };
    const names = Array.from({ length: size }, (_, i) => `n${i + 1}`);
    this.peers = new Map(names.map((name) => [name, { address: name, incarnation: `i-${name}` }]));
    this.nodes = names.map((name) => new WorldNode(name, this));
  }

  /** All nodes up with one group, led by n1. */
  static async ready(seed: string, settings: Partial<RaftSettings> = {}, size = 3): Promise<World> {
    const world = new World(seed, settings, size);
    for (const node of world.nodes) await world.run(node.start());
    await world.create(world.nodes);
    await world.until(() => world.nodes[0]!.replica.isReadyLeader);
    return world;
  }

  async create(nodes: readonly WorldNode[]): Promise<void> {
    const members = this.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
    const made = nodes.map((node) => {
      const id = members.find((member) => member.node === node.id)!.id;
      return node.host.create(GROUP, id, members, id === 1);
    });
    await this.run(Promise.all(made));
  }

  /** Lets time pass until the promise is settled. */
  async run<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    let settled = false;
    promise.then(
      () => (settled = true),
      () => (settled = true),
    );
    const done = await this.scheduler.runWhile(() => !settled, this.scheduler.nowMs + limitMs);
    if (!done && !settled) throw new Error(`timed out after ${limitMs} ms`);
    return promise;
  }

  async until(condition: () => boolean, limitMs = 60_000): Promise<void> {
    const done = await this.scheduler.runWhile(() => !condition(), this.scheduler.nowMs + limitMs);
    if (!done && !condition()) throw new Error(`condition not met after ${limitMs} ms`);
  }

  get running(): readonly WorldNode[] {
    return this.nodes.filter((node) => node.proc?.host != null);
  }

  get leader(): WorldNode | null {
    return this.running.find((node) => node.host.get(GROUP)?.isReadyLeader === true) ?? null;
  }

  async elected(): Promise<WorldNode> {
    await this.until(() => this.leader !== null);
    return this.leader!;
  }

  /** Applies the commands one at a time through the current leader. */
  async put(commands: readonly string[]): Promise<void> {
    for (const command of commands) {
      const leader = await this.elected();
      const pending = leader.propose(command);
      await this.until(() => pending.outcome !== null);
      expect(pending.outcome!.kind).toBe('applied');
    }
  }

  /** Waits until all running replicas have applied the whole log, and checks that their states are equal. */
  async converged(): Promise<void> {
    await this.until(() => {
      const hosts = this.running.filter((node) => node.host.get(GROUP) !== undefined);
      const top = Math.max(...hosts.map((node) => node.replica.lastIndex));
      return hosts.every((node) => node.replica.applied === top);
    });
    const hashes = new Set(this.running.map((node) => node.chain.stateHash()));
    expect(hashes.size, [...hashes].join(' ')).toBe(1);
  }

  /** Shuts down all nodes and checks that none reported a fatal error. */
  async end(): Promise<void> {
    for (const node of this.running) await this.run(node.stop());
    for (const node of this.nodes) expect(node.fatals.map((error) => error.stack)).toEqual([]);
  }
}
