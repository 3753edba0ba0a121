/**
 * A cluster of production nodes on simulated ports, for scripted integration tests. The test starts, kills and
 * partitions nodes itself, and time advances only while it waits.
 */

import type { AuthSettings } from '../../src/kv/auth/authenticator.ts';
import { DrainedWhileDownError } from '../../src/kv/cluster/peers/decommission.ts';
import type {
  ApiError,
  ClusterNode,
  KvOutcome,
  KvRequest,
  ListRangeRequest,
  RequestContext,
  Result,
} from '../../src/kv/node/index.ts';
import type { KvStateMachine } from '../../src/kv/storage/store/index.ts';
import { EventLog } from '../../src/kv/telemetry/monitor/event-log.ts';
import type { RaftSettings, Replica } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { type ControllerStateMachine, NEWEST_LEVEL } from '../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from './clock.ts';
import { SimDisk } from './disk.ts';
import { type CrashKind, SimEngines } from './engine/sim-engine.ts';
import { SimNetwork } from './network.ts';
import { SEED_OFFSET } from './seed-offset.ts';
import { SimHttp } from './sim-http.ts';
import { SEGMENT_BYTES, SimLog } from './sim-log.ts';
import { addressOf, SimMachine } from './sim-machine.ts';

const MIB = 1024 * 1024;
const RAFT: RaftSettings = {
  heartbeatMs: 100,
  electionTimeoutMs: 1_000,
  snapshotLogBytes: 16 * MIB,
  catchUpLogBytes: 16 * MIB,
  maxRowSnapshotBytes: 0,
  maxInflightMessages: 64,
  maxInflightBytes: MIB,
  maxMessageBytes: MIB,
  maxUncommittedBytes: 16 * MIB,
  rowCacheBytes: 64 * 1024,
};
/** As in the node's supervisor. */
const REOPEN_MS = 1_000;
const WAIT_MS = 60_000;
/** A scripted test has constant latencies unless it sets others, so that the seed does not change the order of its events. */
const CONSTANT = {
  network: { delayMinMs: 0.55, delayMaxMs: 0.55 },
  http: { delayMinMs: 0.5, delayMaxMs: 0.5 },
  log: { syncLatencyMinMs: 1.15, syncLatencyMaxMs: 1.15 },
} as const;

class Machine extends SimMachine {
  /** Seed addresses to join through, or null for an initial member. */
  joins: readonly string[] | null = null;
  /** Wall clock error, used from the next start. */
  wallOffsetMs = 0;
}

export class SimCluster {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly network: SimNetwork;
  readonly machines = new Map<string, Machine>();
  readonly bootstrap: { nodes: ReadonlyMap<string, string>; shards: number; replicas: number | null };
  readonly raft: RaftSettings;
  readonly http: SimHttp;
  /** Read by running nodes, so a test can change it at any time. */
  readonly watch = { retentionMs: 600_000, historyBytes: 256 * MIB };
  /** Error and fatal log events of all nodes. */
  readonly errors: string[] = [];
  /** Warning log events of all nodes. */
  readonly warnings: string[] = [];
  /** Audit records of all nodes. */
  readonly audited: object[] = [];
  /** The size of log segments, used from the next start. */
  segmentBytes = SEGMENT_BYTES;
  readonly #auth: AuthSettings | undefined;
  readonly #isScripted: boolean;
  #starts = 0;

  constructor(options: {
    readonly nodes: number;
    readonly shards: number;
    /** `SEED_OFFSET` is added, so a test must pass with any seed. Default: 1. */
    readonly seed?: number;
    /** For the simulator, whose runs are replayed by their seed alone: replaces `seed` and the offset, and varies latencies. */
    readonly exactSeed?: number;
    /** Lets several clusters share simulated time. */
    readonly scheduler?: SimScheduler;
    /** The feature level that the initial members support. Default: the newest. */
    readonly level?: number;
    /** null: one per node, up to three. */
    readonly replicas?: number | null;
    readonly auth?: AuthSettings;
    readonly raft?: Partial<RaftSettings>;
  }) {
    this.scheduler = options.scheduler ?? new SimScheduler();
    this.#auth = options.auth;
    this.raft = { ...RAFT, ...options.raft };
    this.random = new SeededRandom(options.exactSeed ?? (options.seed ?? 1) + SEED_OFFSET);
    this.network = new SimNetwork(this.scheduler, this.random);
    const ids = Array.from({ length: options.nodes }, (_, i) => `n${i + 1}`);
    const nodes = new Map(ids.map((id) => [id, addressOf(id)]));
    this.bootstrap = {
      nodes,
      shards: options.shards,
      replicas: options.replicas === undefined ? Math.min(3, options.nodes) : options.replicas,
    };
    this.http = new SimHttp(this.scheduler, this.machines, this.random);
    this.#isScripted = options.exactSeed === undefined;
    if (this.#isScripted) {
      this.network.setFaults(CONSTANT.network);
      Object.assign(this.http.faults, CONSTANT.http);
    }
    for (const id of ids) this.add(id, null, options.level);
  }

  /** Adds a machine without starting it. */
  add(id: string, joins: readonly string[] | null, supportedLevel = NEWEST_LEVEL): void {
    const machine = new Machine(id, this.network);
    machine.disk = new SimDisk({ random: this.random.fork(`disk-${id}`), name: id });
    this.machines.set(id, Object.assign(machine, { joins, supportedLevel, auth: this.#auth }));
  }

  /** Adds and starts a node that joins through `others`. */
  async join(id: string, others: readonly string[], level?: number): Promise<ClusterNode> {
    this.add(
      id,
      others.map((other) => addressOf(other)),
      level,
    );
    return this.start(id);
  }

  /** Starts a cluster and waits until every group has a leader, and every node is ready and connected to the others. */
  static async healthy(options: ConstructorParameters<typeof SimCluster>[0]): Promise<SimCluster> {
    const cluster = new SimCluster(options);
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    const machines = [...cluster.machines.values()];
    await cluster.until(
      () => machines.every((from) => machines.every((to) => from === to || from.transport!.isUp(to.id))),
      'all connections',
    );
    return cluster;
  }

  machine(id: string): Machine {
    const machine = this.machines.get(id);
    if (machine === undefined) throw new Error(`unknown machine ${id}`);
    return machine;
  }

  node(id: string): ClusterNode {
    const { node } = this.machine(id);
    if (node === null) throw new Error(`${id} is not running`);
    return node;
  }

  get nodes(): ClusterNode[] {
    return [...this.machines.values()].flatMap(({ node }) => (node === null ? [] : [node]));
  }

  /** Starts a node. Rejects with its startup error. */
  async start(id: string): Promise<ClusterNode> {
    await this.settle(this.boot(id)).catch((error: unknown) => {
      this.kill(id);
      throw error;
    });
    return this.node(id);
  }

  /** Like `start`, for a caller that is already advancing the time. */
  boot(id: string): Promise<void> {
    const machine = this.machine(id);
    if (machine.isDrained) {
      this.wipe(id, 'log and states');
      machine.reincarnate();
    }
    const clock = new SimClock(this.scheduler);
    clock.jumpWall(machine.wallOffsetMs);
    const random = this.random.fork(`${id}-life-${++this.#starts}`);
    const events = new EventLog(id, clock, (level, text, fields) => {
      // Tests take majorities away on purpose.
      const isFault = level === 'error' && fields['event'] !== 'majority_lost';
      if (isFault) this.errors.push(`${id}: ${text} ${JSON.stringify(fields)}`);
      else if (level === 'error' || level === 'warn') this.warnings.push(`${id}: ${text}`);
    });
    const reopen = (): void => {
      this.kill(id);
      void this.boot(id);
    };
    return machine.boot({
      clock,
      log: new SimLog({
        disk: machine.disk,
        clock,
        random: random.fork('log'),
        segmentBytes: this.segmentBytes,
        ...(this.#isScripted && CONSTANT.log),
      }),
      random,
      setup: {
        // Copied, because a test may change it before starting the next node.
        bootstrap: machine.joins === null ? { ...this.bootstrap } : null,
        join: machine.joins ?? [],
        raft: this.raft,
        watch: this.watch,
      },
      hooks: {
        event: events.emit,
        recentEvents: events.recent,
        audit: (_, msg, fields) => this.audited.push({ msg, ...fields }),
        fatal: (error) => {
          if (error instanceof DrainedWhileDownError)
            this.scheduler.after(REOPEN_MS, () => machine.clock === clock && reopen());
          else this.errors.push(`${id} fatal: ${error.stack}`);
        },
      },
    });
  }

  /** Kills the process. Unsynced data survives in the page cache unless `kind` is a power cut. */
  kill(id: string, kind: CrashKind = 'kill'): void {
    this.machine(id).kill(kind, this.random.fork(`crash-${this.#starts}`));
  }

  /** Replaces the disk with an empty one. `everything` also loses the identity in `node.json`. */
  wipe(id: string, what: 'everything' | 'log and states'): void {
    const machine = this.machine(id);
    machine.disk = new SimDisk({ random: this.random.fork(`disk-${id}-2`), name: id });
    machine.engines = new SimEngines();
    if (what === 'everything') machine.loseIdentity();
  }

  /** Partitions the node from `others` (default: all). */
  isolate(id: string, others: Iterable<string> = this.machines.keys()): void {
    for (const other of others) if (other !== id) this.network.partition(id, other);
  }

  heal(): void {
    this.network.heal();
  }

  /** Advances time until the promise settles. */
  async settle<T>(promise: Promise<T>, limitMs = WAIT_MS): Promise<T> {
    let done = false;
    const end = (): void => {
      done = true;
    };
    promise.then(end, end);
    await this.until(() => done, 'the promise to settle', limitMs);
    return promise;
  }

  /** Advances time until the condition holds and returns the elapsed milliseconds. Throws after `limitMs`. */
  async until(condition: () => boolean, what: string, limitMs = WAIT_MS): Promise<number> {
    const fromMs = this.scheduler.nowMs;
    let held = condition();
    const poll = (): void => {
      held = condition();
      if (!held) this.scheduler.after(1, poll);
    };
    if (!held) {
      this.scheduler.after(1, poll);
      await this.scheduler.runWhile(() => !held, fromMs + limitMs);
    }
    if (!held) throw new Error(`timed out after ${limitMs} ms waiting for ${what}; ${this.describe()}`);
    return this.scheduler.nowMs - fromMs;
  }

  describe(): string {
    const states = this.nodes.flatMap((node) => node.admin.readiness().checks.filter((check) => !check.ok));
    return `not ready: ${JSON.stringify(states)}; errors: ${JSON.stringify(this.errors)}`;
  }

  untilHealthy(): Promise<number> {
    return this.until(() => {
      const ready = this.nodes.every((node) => node.admin.readiness().ready);
      const shards = this.nodes[0]!.maps.map?.shards ?? [];
      return (
        ready && shards.length > 0 && [0, ...shards.map(({ id }) => id)].every((group) => this.leaderOf(group) !== null)
      );
    }, 'a healthy cluster');
  }

  /** Returns the node of the group's ready leader with the highest term, or null. */
  leaderOf(group: number): string | null {
    const leading = [...this.machines.values()].filter(({ node }) => node?.host.get(group)?.isReadyLeader === true);
    leading.sort((a, b) => b.node!.host.get(group)!.term - a.node!.host.get(group)!.term);
    return leading[0]?.id ?? null;
  }

  /** Transfers the group's leadership to `id`, and waits until it leads. The shard's preferred leader may take it back. */
  async chooseLeader(group: number, id: string): Promise<void> {
    await this.until(() => this.leaderOf(group) !== null, 'a leader');
    const leader = this.leaderOf(group)!;
    if (leader !== id) this.machine(leader).clock!.run(() => this.replica(leader, group).transferLeader(id));
    await this.until(() => this.leaderOf(group) === id, `${id} to lead group ${group}`);
  }

  replica(id: string, group: number): Replica {
    return this.node(id).host.get(group)!;
  }

  shard(group: number): KvStateMachine {
    return this.replica(this.leaderOf(group)!, group).machine as KvStateMachine;
  }

  controller(): ControllerStateMachine {
    return this.replica(this.leaderOf(0)!, 0).machine as ControllerStateMachine;
  }

  send(id: string, request: KvRequest, context: Partial<RequestContext> = {}): Promise<KvOutcome> {
    const node = this.node(id);
    const full = { timeoutMs: 8_000, noForward: false, requestId: 'test', ...context };
    return new Promise((resolve) => this.machine(id).clock!.run(() => node.kv.execute(request, full, resolve)));
  }

  execute(id: string, request: KvRequest, context: Partial<RequestContext> = {}): Promise<KvOutcome> {
    return this.settle(this.send(id, request, context));
  }

  put(
    id: string,
    key: string,
    value: string,
    more: { ttlMs?: number; idempotencyKey?: string } = {},
  ): Promise<KvOutcome> {
    return this.execute(id, put(key, value, more));
  }

  async value(id: string, key: string): Promise<string | null> {
    const outcome = await this.execute(id, get(key));
    if (outcome.kind === 'missing') return null;
    if (outcome.kind !== 'found') throw new Error(JSON.stringify(outcome));
    return String(outcome.value);
  }

  /** True if the running followers have applied what is committed, which takes them up to a heartbeat interval. */
  get isApplied(): boolean {
    const replicas = this.nodes.flatMap(({ host }) => host.groups().map((group) => host.get(group)!));
    const isCurrent = ({ group, applied }: Replica) =>
      replicas.every((other) => other.group !== group || applied >= other.commit);
    return replicas.every(isCurrent);
  }

  untilApplied(): Promise<number> {
    return this.until(() => this.isApplied, 'the followers to apply');
  }

  untilPlanEnds(): Promise<number> {
    return this.until(
      () => this.leaderOf(0) !== null && this.controller().runningPlan() === null,
      'the plan to end',
      120_000,
    );
  }
}

export function put(key: string, value: string, more: { ttlMs?: number; idempotencyKey?: string } = {}): KvRequest {
  const fingerprint = new Uint8Array(16).fill(value.length);
  return {
    kind: 'put',
    key: Buffer.from(key),
    value: Buffer.from(value),
    contentType: 'text/plain',
    ttlMs: more.ttlMs ?? 0,
    condition: { kind: 'none' },
    idempotency: more.idempotencyKey === undefined ? null : { key: more.idempotencyKey, fingerprint },
  };
}

export const get = (key: string): KvRequest => ({
  kind: 'get',
  key: Buffer.from(key),
  consistency: 'linearizable',
  maxStalenessMs: null,
});

/** A linearizable list of the first 1,000 keys, unless `more` says otherwise. */
export const listRequest = (more: Partial<ListRangeRequest> = {}): ListRangeRequest => ({
  kind: 'list',
  start: Buffer.alloc(0),
  end: null,
  limit: 1_000,
  keysOnly: false,
  consistency: 'linearizable',
  maxStalenessMs: null,
  ...more,
});

export function errorOf(outcome: KvOutcome | Result<unknown>): ApiError {
  if ('kind' in outcome && outcome.kind === 'failed') return outcome.error;
  if ('ok' in outcome && !outcome.ok) return outcome.error;
  throw new Error(`expected a failure, got ${JSON.stringify(outcome)}`);
}

export function unwrap<T>(result: Result<T>): T {
  if (!result.ok) throw new Error(JSON.stringify(result.error));
  return result.value;
}

/** Adds latency to the machine's engine operations. Call it before the machine starts. */
export function slowDown(machine: Machine, delayMs: (operation: string, nowMs: number) => number): void {
  machine.resetEngines({ delayMs: (operation) => delayMs(operation, machine.clock!.monotonicMs()) });
}
