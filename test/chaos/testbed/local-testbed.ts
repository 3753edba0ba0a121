/** A cluster of local processes with fault injection for links, disks and clocks. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import {
  type ExitStatus,
  LocalCluster,
  type LocalNode,
  type NodeAddresses,
  type NodeLaunch,
} from '../../e2e/support/local-cluster.js';
import { freePorts } from '../../e2e/support/ports.js';
import type { Journal } from '../journal.js';
import type { Links } from '../network/links.js';
import { NamespaceLinks } from '../network/namespace-links.js';
import { ProxyLinks } from '../network/proxy-links.js';
import { FakeClocks } from './fake-clocks.js';
import { HostPool } from './host-pool.js';
import { Mutex } from './mutex.js';
import { SmallDisks } from './small-disks.js';
import { canLose, type Testbed } from './testbed.js';

export interface LocalTestbedOptions {
  readonly nodes: number;
  /** Extra hosts for node replacement. */
  readonly spareHosts: number;
  readonly shards: number;
  readonly replicas: number;
  readonly network: 'proxy' | 'namespaces';
  readonly smallDisks: boolean;
  /** Path of libfaketime, or null for real clocks. */
  readonly faketime: string | null;
  readonly journal: Journal;
  readonly random: SimRandom;
}

/** Cluster state supplied by the monitor. */
export interface ObservedState {
  readonly leaders: readonly string[];
  /** Nodes in the latest shard map. */
  readonly members: readonly string[];
}

/** How long a node may need to get its replicas back after its disk was full. */
const REFILL_MS = 45_000;

export class LocalTestbed implements Testbed {
  readonly disks: SmallDisks | null;
  readonly clocks: FakeClocks | null;
  /** By node, the journal's time at which it last resumed from a pause. */
  readonly resumedMs = new Map<string, number>();
  readonly #options: LocalTestbedOptions;
  readonly #clockDir: string;
  readonly #mutex = new Mutex();
  readonly #lost = new Set<string>();
  /** Being drained, or about to be. */
  readonly #leaving = new Set<string>();
  /** By node, until when it may lack replicas because its disk was full. */
  readonly #shortUntilMs = new Map<string, number>();
  /** Nodes killed by the harness. */
  readonly #killed = new Set<string>();
  readonly #paused = new Set<string>();
  #links: Links | null = null;
  #hosts: HostPool | null = null;
  #cluster: LocalCluster | null = null;
  #closing = false;
  #observe: () => ObservedState = () => ({ leaders: [], members: [] });
  /** Node IDs are never reused. */
  #lastNodeNumber: number;

  private constructor(options: LocalTestbedOptions) {
    this.#options = options;
    this.#lastNodeNumber = options.nodes;
    this.#clockDir = mkdtempSync(join(tmpdir(), 'quorate-chaos-'));
    this.disks = options.smallDisks ? new SmallDisks() : null;
    this.clocks = options.faketime === null ? null : new FakeClocks(options.faketime, this.#clockDir);
  }

  static async open(options: LocalTestbedOptions): Promise<LocalTestbed> {
    const testbed = new LocalTestbed(options);
    try {
      const { nodes, shards, replicas } = options;
      testbed.#cluster = await LocalCluster.start({
        nodes,
        shards,
        replicas,
        // Network namespaces have addresses beyond loopback.
        config: { insecure: true },
        addresses: (ids) => testbed.#place(ids),
        prepare: (node) => testbed.disks?.mount(node.dataDir),
        launch: (id) => testbed.#launch(id),
        onExit: (node, status) => testbed.#onExit(node, status),
      });
      return testbed;
    } catch (error) {
      await testbed.close();
      throw error;
    }
  }

  async #place(ids: readonly string[]): Promise<readonly NodeAddresses[]> {
    await this.#links?.close();
    const places = await this.#open(ids.length + this.#options.spareHosts);
    this.#hosts = new HostPool(places);
    for (const [index, id] of ids.entries()) this.#attach(id, index);
    return places.slice(0, ids.length);
  }

  async #open(count: number): Promise<readonly NodeAddresses[]> {
    if (this.#options.network === 'namespaces') {
      const links = NamespaceLinks.open(count);
      this.#links = links;
      return links.hosts();
    }
    const ports = await freePorts(count * 4);
    const places = Array.from({ length: count }, (_, i) => ({
      http: ports[4 * i]!,
      peerPort: ports[4 * i + 1]!,
      proxyPort: ports[4 * i + 2]!,
      redis: ports[4 * i + 3]!,
    }));
    this.#links = await ProxyLinks.open(places, this.#options.random.fork('links'));
    return places.map(({ http, peerPort, proxyPort, redis }) => ({
      http: `127.0.0.1:${http}`,
      peer: `127.0.0.1:${peerPort}`,
      advertisedPeer: `127.0.0.1:${proxyPort}`,
      redis: `127.0.0.1:${redis}`,
    }));
  }

  #attach(id: string, index: number): void {
    this.hosts.attach(id, index);
    this.links.attach(id, index);
  }

  #launch(id: string): NodeLaunch {
    const namespace = this.#links instanceof NamespaceLinks ? this.#links.launch(id) : {};
    return { ...namespace, ...this.clocks?.launch(id), detached: true };
  }

  #onExit(node: LocalNode, { code, signal }: ExitStatus): void {
    const { id } = node;
    this.#paused.delete(id);
    // During startup, LocalCluster retries with other ports.
    if (this.#cluster === null || this.#closing || this.#killed.delete(id)) return;
    const last = this.cluster.logOf(node).trimEnd().split('\n').at(-1) ?? '';
    const how = `${id} exited (${signal ?? `exit code ${code}`}): ${last.slice(0, 300)}`;
    if (this.#lost.has(id)) this.#options.journal.note(`as expected, ${how}`);
    else this.#options.journal.crash(how);
  }

  get cluster(): LocalCluster {
    if (this.#cluster === null) throw new Error('invariant: the cluster has been started');
    return this.#cluster;
  }

  get links(): Links {
    if (this.#links === null) throw new Error('invariant: the cluster has been started');
    return this.#links;
  }

  get hosts(): HostPool {
    if (this.#hosts === null) throw new Error('invariant: the cluster has been started');
    return this.#hosts;
  }

  get ids(): readonly string[] {
    return this.cluster.nodes.map((node) => node.id);
  }

  get targets(): readonly string[] {
    return this.cluster.running.map((node) => node.id).filter((id) => !this.#lost.has(id));
  }

  get lost(): ReadonlySet<string> {
    return this.#lost;
  }

  get leaders(): readonly string[] {
    return this.#observe().leaders;
  }

  setObserver(observe: () => ObservedState): void {
    this.#observe = observe;
  }

  runExclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#mutex.run(work);
  }

  #node(id: string): LocalNode | undefined {
    return this.cluster.nodes.find((node) => node.id === id);
  }

  dataDir(id: string): string {
    return this.cluster.node(id).dataDir;
  }

  async kill(id: string): Promise<void> {
    const node = this.#node(id);
    if (node === undefined || node.process === null) return;
    this.#killed.add(id);
    await this.cluster.kill(node);
  }

  start(id: string): void {
    const node = this.#node(id);
    if (node?.process === null) this.cluster.startNode(node);
  }

  pause(id: string): void {
    this.#paused.add(id);
    this.#node(id)?.process?.kill('SIGSTOP');
  }

  resume(id: string): void {
    this.resumedMs.set(id, this.#options.journal.now());
    this.#paused.delete(id);
    this.#node(id)?.process?.kill('SIGCONT');
  }

  markLost(id: string): boolean {
    const { replicas, spareHosts } = this.#options;
    const membership = spareHosts === 0 ? null : { members: this.#observe().members, leaving: this.#leaving };
    if ([...this.#shortUntilMs].some(([other, untilMs]) => other !== id && performance.now() < untilMs)) return false;
    if (!canLose(id, { lost: this.#lost, replicas, membership })) return false;
    this.#lost.add(id);
    return true;
  }

  markFull(id: string, isFull: boolean): void {
    this.#shortUntilMs.set(id, isFull ? Number.POSITIVE_INFINITY : performance.now() + REFILL_MS);
  }

  /** Starts a node with a new ID on the vacant host and has it join. */
  addNode(): Promise<{ readonly id: string; readonly peer: string }> {
    return this.runExclusive(async () => {
      const index = this.hosts.vacant;
      if (index === null) throw new Error('invariant: a host is vacant');
      const id = `n${++this.#lastNodeNumber}`;
      const { peers } = this.hosts;
      const place = this.hosts.addressesOf(index);
      this.#attach(id, index);
      this.cluster.joinAt(id, place, peers);
      return { id, peer: place.advertisedPeer ?? place.peer };
    });
  }

  /** Call before requesting the drain, so that `markLost` no longer counts on this node. */
  markLeaving(id: string): void {
    this.#leaving.add(id);
  }

  /** Kills a drained node, deletes its files and frees its host. */
  removeNode(id: string): Promise<void> {
    return this.runExclusive(async () => {
      const node = this.cluster.node(id);
      await this.kill(id);
      this.disks?.unmount(node.dataDir);
      this.cluster.forget(node);
      this.hosts.detach(id);
      this.links.detach(id);
      for (const set of [this.#lost, this.#leaving, this.#shortUntilMs, this.#paused]) set.delete(id);
    });
  }

  /** Removes all processes, mounts and files. */
  async close(): Promise<void> {
    this.#closing = true;
    if (this.#cluster !== null) await Promise.all(this.#cluster.nodes.map((node) => this.kill(node.id)));
    this.disks?.close();
    await this.#links?.close();
    await this.#cluster?.close();
    rmSync(this.#clockDir, { recursive: true, force: true });
  }

  /** Synchronous cleanup for a forced exit. */
  closeSync(): void {
    this.#closing = true;
    for (const node of this.#cluster?.nodes ?? []) node.process?.kill('SIGKILL');
    this.disks?.close();
    rmSync(this.#clockDir, { recursive: true, force: true });
    if (this.#cluster !== null) rmSync(this.#cluster.dir, { recursive: true, force: true });
  }
}
