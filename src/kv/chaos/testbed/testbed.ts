/** A cluster of local processes, with the means to break their links, disks and clocks. */

import { join } from 'node:path';
import { Mutex } from '../../../mutex.ts';
import { workerIdOf } from '../../../raft/transport/worker-id.ts';
import type { SeededRandom } from '../../../seeded-random.ts';
import type { Journal } from '../monitor/journal.ts';
import { PromiseCheck } from '../monitor/promise-check.ts';
import type { Links } from '../network/links.ts';
import { NamespaceLinks } from '../network/namespace-links.ts';
import { ProxyLinks } from '../network/proxy-links.ts';
import { PortRange } from '../support/ports.ts';
import { type DiskKind, Disks } from './disks.ts';
import { FakeClocks } from './fake-clocks.ts';
import { HostPool } from './host-pool.ts';
import { type LogLine, NodeLogs } from './node-logs.ts';
import {
  type ExitStatus,
  type LocalNode,
  type NodeAddresses,
  type NodeLaunch,
  ProcessCluster,
  type Program,
} from './process-cluster.ts';
import type { ScratchDirectory } from './scratch-directory.ts';
import { signalProcess } from './worker-pids.ts';

export interface TestbedOptions {
  readonly program: Program;
  readonly scratch: ScratchDirectory;
  readonly nodes: number;
  readonly workers: number;
  /** Extra hosts for node replacement. */
  readonly spareHosts: number;
  readonly shards: number;
  readonly replicas: number;
  readonly network: 'proxy' | 'namespaces';
  /** The file system of each node, or null for plain directories. */
  readonly disks: { readonly kind: DiskKind; readonly sizeBytes: number } | null;
  /** Path of libfaketime, or null for real clocks. */
  readonly faketime: string | null;
  /** The nodes' `raft.snapshot_log_bytes`. */
  readonly snapshotLogBytes: number;
  readonly journal: Journal;
  readonly random: SeededRandom;
}

const PORTS = new PortRange(28_500, 2_500);

export class Testbed {
  /** Null if unsupported or not requested. */
  readonly disks: Disks | null;
  readonly clocks: FakeClocks | null;
  /** By node, the journal's time at which it last resumed from a pause. */
  readonly resumedMs = new Map<string, number>();
  /** Nodes whose files a fault has destroyed, and that are not repaired yet. They may exit without failing the run. */
  readonly damaged = new Set<string>();
  /** Nodes whose tables a fault has ever corrupted. A node notices a bad block only when it reads that block. */
  readonly damagedTables = new Set<string>();
  readonly snapshotLogBytes: number;
  /** Of each node. */
  readonly workers: number;
  readonly logs = new NodeLogs(() => this.cluster.nodes);
  /** Sees messages only if the links are proxies. */
  readonly promises: PromiseCheck;
  readonly #options: TestbedOptions;
  readonly #mutex = new Mutex();
  /** Nodes killed by the harness. */
  readonly #killed = new Set<string>();
  /** The same for single workers. */
  readonly #killedWorkers = new Set<string>();
  readonly #pids = new Map<string, number>();
  #links: Links | null = null;
  #hosts: HostPool | null = null;
  #cluster: ProcessCluster | null = null;
  #isClosing = false;
  /** Node IDs are never reused. */
  #lastNodeNumber: number;

  private constructor(options: TestbedOptions) {
    const { nodes, disks, faketime, scratch } = options;
    this.#options = options;
    this.#lastNodeNumber = nodes;
    this.promises = new PromiseCheck(options.journal);
    this.logs.listen((line) => this.promises.check(line));
    this.logs.listen((line) => line.event === 'worker_exited' && this.#onWorkerExit(line));
    this.workers = options.workers;
    this.snapshotLogBytes = options.snapshotLogBytes;
    this.disks = disks === null ? null : new Disks(disks.kind, disks.sizeBytes);
    this.clocks = faketime === null ? null : new FakeClocks(faketime, scratch.path);
  }

  /** Starts the nodes and waits until the cluster is healthy. Throws if it does not start. */
  static async open(options: TestbedOptions): Promise<Testbed> {
    const testbed = new Testbed(options);
    try {
      testbed.#cluster = await ProcessCluster.bootstrap(() => testbed.#createCluster());
      return testbed;
    } catch (error) {
      await testbed.close();
      throw error;
    }
  }

  #createCluster(): ProcessCluster {
    const { program, scratch, nodes, workers, shards, replicas } = this.#options;
    return new ProcessCluster({
      ...{ program, nodes, workers, shards, replicas },
      parent: scratch.path,
      // Network namespaces have addresses beyond loopback.
      config: { insecure: true, raft: { snapshot_log_bytes: this.snapshotLogBytes } },
      addresses: (ids) => this.#place(ids),
      prepare: ({ dataDir }) => this.disks?.create(dataDir),
      release: ({ dataDir }) => this.disks?.remove(dataDir),
      launch: (id) => this.#launch(id),
      onStart: ({ id, process }) => this.#setPid(id, process?.pid),
      onExit: (node, status) => this.#onExit(node, status),
    });
  }

  async #place(ids: readonly string[]): Promise<readonly NodeAddresses[]> {
    await this.#links?.close();
    // An earlier attempt to start the cluster has lost its files.
    for (const id of ids) this.promises.beforeRestart(id, true);
    const places = await this.#openLinks(ids.length + this.#options.spareHosts);
    this.#hosts = new HostPool(places);
    for (const [index, id] of ids.entries()) this.#attach(id, index);
    return places.slice(0, ids.length);
  }

  async #openLinks(count: number): Promise<readonly NodeAddresses[]> {
    if (this.#options.network === 'namespaces') {
      const links = NamespaceLinks.open(count);
      this.#links = links;
      return links.hosts();
    }
    const { workers } = this;
    const span = 2 + 2 * workers;
    const [first] = await PORTS.freePorts(count * span);
    const places = Array.from({ length: count }, (_, i) => {
      const http = first! + span * i;
      return { http, redis: http + 1, peerPort: http + 2, proxyPort: http + 2 + workers, workers };
    });
    this.#links = await ProxyLinks.open(places, this.#options.random.fork('links'), (from) => this.promises.tap(from));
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

  #setPid(id: string, pid: number | undefined): void {
    if (pid === undefined) this.#pids.delete(id);
    else this.#pids.set(id, pid);
    this.#options.scratch.setProcesses([...this.#pids.values()]);
  }

  #onExit(node: LocalNode, { code, signal }: ExitStatus): void {
    const { id } = node;
    this.clocks?.cleanUpAfter(this.#pids.get(id)!);
    this.#setPid(id, undefined);
    // During startup, the cluster retries with other ports.
    if (this.#cluster === null || this.#isClosing || this.#killed.delete(id)) return;
    const last = this.cluster.logOf(node).trimEnd().split('\n').at(-1) ?? '';
    const how = `${id} exited (${signal ?? `exit code ${code}`}): ${last.slice(0, 300)}`;
    if (this.damaged.has(id)) this.#options.journal.noteSilently(`after the damage to its files, ${how}`);
    else this.#options.journal.crash(how);
  }

  /** The supervisor restarts the worker, which would hide a crash. */
  #onWorkerExit({ node, worker, cause }: LogLine): void {
    if (this.#killedWorkers.delete(workerIdOf(node, worker!))) return;
    const how = `worker ${worker} of ${node} exited (${cause})`;
    if (this.damaged.has(node)) this.#options.journal.noteSilently(`after the damage to its files, ${how}`);
    else this.#options.journal.crash(how);
  }

  get cluster(): ProcessCluster {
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

  /** The current nodes. Stable within `runExclusive`. */
  get ids(): readonly string[] {
    return this.cluster.nodes.map((node) => node.id);
  }

  /** The nodes whose processes exist. */
  get running(): readonly string[] {
    return this.cluster.running.map((node) => node.id);
  }

  /** Runs `work` with no concurrent injection, healing or node replacement. */
  runExclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#mutex.run(work);
  }

  #node(id: string): LocalNode | undefined {
    return this.cluster.nodes.find((node) => node.id === id);
  }

  dataDir(id: string, worker = 1): string {
    return join(this.cluster.node(id).dataDir, worker === 1 ? '' : `workers/${worker}`);
  }

  endpointOf(id: string): string {
    return this.cluster.node(id).http;
  }

  /** Sends the signal at once, and resolves when the process is gone. Like the next three, it ignores a removed node. */
  async kill(id: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const node = this.#node(id);
    if (node === undefined || node.process === null) return;
    this.#killed.add(id);
    await this.cluster.kill(node, signal);
  }

  /** Does nothing if the node is running. */
  start(id: string): void {
    const node = this.#node(id);
    if (node?.process !== null) return;
    this.logs.poll();
    this.promises.beforeRestart(id, this.damaged.has(id));
    this.cluster.startNode(node);
  }

  pause(id: string, worker?: number): void {
    this.#signal(id, worker, 'SIGSTOP');
  }

  resume(id: string, worker?: number): void {
    this.resumedMs.set(id, this.#options.journal.now());
    this.#signal(id, worker, 'SIGCONT');
  }

  /** Its supervisor starts it again. Returns false if it was not running. */
  killWorker(id: string, worker: number): boolean {
    if (!this.#signal(id, worker, 'SIGKILL')) return false;
    this.#killedWorkers.add(workerIdOf(id, worker));
    // What it has promised so far is due when it resumes. A promise that is still in transit is checked at a later start.
    this.logs.poll();
    this.promises.beforeRestart(id, this.damaged.has(id));
    return true;
  }

  /** Without `worker`, signals all processes of the node, which has a process group of its own. */
  #signal(id: string, worker: number | undefined, signal: NodeJS.Signals): boolean {
    const node = this.#node(id);
    if (node?.process?.pid === undefined) return false;
    const pid = worker === undefined ? -node.process.pid : this.cluster.workerPids(node).get(worker);
    return pid !== undefined && signalProcess(pid, signal);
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

  /** Kills a drained node, deletes its files and frees its host. */
  removeNode(id: string): Promise<void> {
    return this.runExclusive(async () => {
      const node = this.cluster.node(id);
      await this.kill(id);
      this.cluster.forget(node);
      this.hosts.detach(id);
      this.links.detach(id);
    });
  }

  /** Removes all processes, mounts and files. */
  async close(): Promise<void> {
    this.#isClosing = true;
    for (const { dataDir } of this.#cluster?.nodes ?? []) this.disks?.resume(dataDir);
    await this.#cluster?.close();
    await this.#links?.close();
  }
}
