/**
 * A simulated machine: its persistent state, and the production `ClusterNode` that runs on it with simulated ports.
 * Integration tests use it through `SimCluster`, and the simulator extends it with faults.
 */

import { ClusterNode, type NodeHooks, type NodePorts, type NodeSetup } from '../../src/kv/node/index.ts';
import type { Clock, PeerAddress } from '../../src/raft/index.ts';
import type { SeededRandom } from '../../src/seeded-random.ts';
import { FIRST_LEVEL, NEWEST_LEVEL } from '../../src/shardctrl/index.ts';
import type { SimClock } from './clock.ts';
import type { SimDisk } from './disk.ts';
import { type CrashKind, SimEngines, type SimEnginesOptions } from './engine/sim-engine.ts';
import type { SimNetwork } from './network.ts';
import { openIdleLog, type SimLog } from './sim-log.ts';
import { SimTransport } from './transport/sim-transport.ts';

/** A node's initial peer address. */
export const addressOf = (id: string): string => `${id}:7101`;

interface ProcessOptions {
  readonly clock: SimClock;
  readonly log: SimLog;
  readonly random: SeededRandom;
  readonly setup: Pick<NodeSetup, 'bootstrap' | 'join' | 'raft' | 'watch' | 'journal'>;
  readonly hooks: Pick<NodeHooks, 'event' | 'recentEvents' | 'audit' | 'fatal'>;
  /** Sees each peer event before the node does. */
  readonly onPeer?: Parameters<SimTransport['onPeer']>[0];
}

export class SimMachine {
  readonly id: string;
  disk!: SimDisk;
  engines = new SimEngines();

  // Settings, used from the next start.
  address: string;
  labels: Readonly<Record<string, string>> = {};
  /** The setting of this worker's node. */
  workers = 1;
  /** The feature level of the build. */
  supportedLevel = NEWEST_LEVEL;
  auth: NodeSetup['auth'];
  commonSettings: NodeSetup['commonSettings'] = {};
  budget: NodeSetup['budget'];
  stallTimeoutMs = 0;
  defaultRebuildAfterMs: NodeSetup['defaultRebuildAfterMs'];
  slowMarginMs = 25;
  tracer: NodePorts['tracer'];
  /** The event loop utilization that the node reports. */
  busyShare = 0;
  /** The CPU time that the process reports. Only a test advances it. */
  cpuMs = 0;

  // As in `node.json`.
  minLevel = FIRST_LEVEL;
  clockOffsetMs = 0;
  incarnation: string;
  clusterId: string | null = null;
  knownPeers: ReadonlyMap<string, PeerAddress> = new Map();
  /** As in the files next to it. */
  fences: NodeSetup['fences'] = new Map();
  markers: NodeSetup['markers'] = [];

  // The process. All are null while it is down, and `node` also while it starts.
  clock: SimClock | null = null;
  transport: SimTransport | null = null;
  log: SimLog | null = null;
  node: ClusterNode | null = null;

  readonly #network: SimNetwork;
  readonly #crashListeners = new Set<() => void>();

  /** Assign `disk` before the first start. */
  constructor(id: string, network: SimNetwork) {
    this.id = id;
    this.address = addressOf(id);
    this.incarnation = `i-${id}`;
    this.#network = network;
  }

  /** Starts a process on an open log. Rejects with its startup error, after which the caller must `kill` it. */
  async boot({ clock, log, random, setup, hooks, onPeer }: ProcessOptions): Promise<void> {
    const { id, address, labels, incarnation, busyShare } = this;
    this.#network.restart(id);
    const transport = new SimTransport(this.#network, {
      self: id,
      address,
      incarnation,
      clusterId: () => this.clusterId,
      admit: (peer) => this.node?.admit(peer) ?? null,
      clock,
    });
    if (onPeer !== undefined) transport.onPeer(onPeer);
    Object.assign(this, { clock, transport, log });
    // The rest of the event in which a process dies still executes, but must not change the machine.
    const update = (fields: Partial<SimMachine>): void => void (this.clock === clock && Object.assign(this, fields));
    const node = await ClusterNode.start(
      {
        self: { id, http: `${id}:80`, peer: address, labels, incarnation },
        workers: this.workers,
        clusterId: this.clusterId,
        supportedLevel: this.supportedLevel,
        minLevel: this.minLevel,
        clockOffsetMs: this.clockOffsetMs,
        knownPeers: this.knownPeers,
        fences: this.fences,
        markers: this.markers,
        commonSettings: this.commonSettings,
        auth: this.auth,
        budget: this.budget,
        stallTimeoutMs: this.stallTimeoutMs,
        defaultRebuildAfterMs: this.defaultRebuildAfterMs,
        slowMarginMs: this.slowMarginMs,
        maxOperations: 10_000,
        maxWatchers: 1_000,
        throttle: { minRateBytes: 2 ** 20, latencyMs: 50, latencyPercent: 200 },
        inflightBytes: 2 ** 26,
        valueBytes: 2 ** 20,
        readBytes: 2 ** 24,
        ...setup,
      },
      {
        clock,
        random: random.fork('node'),
        secretBytes: (length) => random.bytes(length),
        log,
        transport,
        engines: this.engines.forCurrentProcess(),
        tracer: this.tracer,
        busyMs: () => busyShare * clock.monotonicMs(),
        cpuMs: () => this.cpuMs,
        syncDurations: [log.syncDurations],
        diskSpace: () => this.disk.space(),
        nearlyFull: () => this.disk.nearlyFull,
        shortOfSpace: () => this.disk.nearlyFull,
      },
      {
        ...hooks,
        saveClusterId: (clusterId) => update({ clusterId }),
        saveMinLevel: (minLevel) => update({ minLevel }),
        savePeers: (knownPeers) => {
          update({ knownPeers });
          return true;
        },
        saveFence: (fenced, kind) => update({ fences: new Map(this.fences).set(fenced, kind) }),
        saveMarker: (name, isPresent) =>
          update({ markers: [...this.markers.filter((other) => other !== name), ...(isPresent ? [name] : [])] }),
        saveClockOffset: (clockOffsetMs) => {
          update({ clockOffsetMs });
          return true;
        },
      },
    );
    update({ node });
  }

  /** Calls `run` once when the current process ends. Returns an unsubscribe function. */
  onCrash(run: () => void): () => void {
    this.#crashListeners.add(run);
    return () => this.#crashListeners.delete(run);
  }

  /** Kills the process. A power cut also loses some or all unsynced data. `what` is as for `SimNetwork.crash`. */
  kill(kind: CrashKind, random: SeededRandom, what: 'process' | 'host' = 'process'): void {
    this.clock?.stop();
    Object.assign(this, { clock: null, transport: null, log: null, node: null });
    this.#network.crash(this.id, what);
    if (kind === 'kill') this.disk.kill();
    else this.disk.crash();
    this.engines.crash(random, kind);
    const listeners = [...this.#crashListeners];
    this.#crashListeners.clear();
    for (const run of listeners) run();
  }

  /** Replaces the engines with empty ones, whose operations take time on the clock of the current process. */
  resetEngines(options: Omit<SimEnginesOptions, 'clock'>): void {
    const clock: Clock = {
      monotonicMs: () => this.clock!.monotonicMs(),
      wallMs: () => this.clock!.wallMs(),
      after: (delayMs, run) => this.clock!.after(delayMs, run),
      soon: (run) => this.clock!.soon(run),
    };
    this.engines = new SimEngines({ ...options, clock });
  }

  /** True if the next start must discard the disk's contents and call `reincarnate`. */
  get isDrained(): boolean {
    return this.fences.get(this.incarnation) === 'drained';
  }

  /** Changes `node.json` and creates the log, as `openDataDir` does for a drained node. */
  reincarnate(): void {
    openIdleLog(this.disk);
    const peers = this.clusterId === null ? [] : [...this.knownPeers];
    this.incarnation = `${this.incarnation}-r`;
    this.knownPeers = new Map(peers.map(([id, peer]) => [id, { ...peer, incarnation: null }]));
  }

  /** Loses `node.json`, which gives the node a new incarnation. */
  loseIdentity(): void {
    this.incarnation = `${this.incarnation}-again`;
    this.clusterId = null;
    this.minLevel = FIRST_LEVEL;
    this.clockOffsetMs = 0;
    this.knownPeers = new Map();
    this.fences = new Map();
    this.markers = [];
  }
}
