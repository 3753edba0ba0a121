/** Runs a cluster of node processes in a temporary directory. The chaos harness and the end-to-end tests build on it. */
import { type ChildProcess, spawn } from 'node:child_process';
import {
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { stringify } from 'yaml';
import type { ClusterView } from '../../client/index.ts';
import { jsonOf, type RawResponse, rawRequest } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { until } from '../support/until.ts';
import { hasEnded, signalProcess, workerPidsIn } from './worker-pids.ts';

const START_ATTEMPTS = 5;
const PROBE_MS = 2_000;
const EXIT_POLL_MS = 5;
/** Only ends a wait that hangs. On a busy machine, a node that restarts under load can need over 30 s. */
export const READY_MS = 120_000;
/** Enough for an uncaught error with its stack and properties. */
const LOG_TAIL_LINES = 25;

/** How to start a node of an installation. */
export interface Program {
  /** The path of the `quorate` executable. */
  readonly main: string;
  /** The flags and variables with which Node.js runs a node best. */
  readonly flags: readonly string[];
  readonly variables: Readonly<NodeJS.ProcessEnv>;
}

export interface ProcessClusterOptions {
  readonly program: Program;
  /** The directory in which the cluster creates its own. Default: the system's temporary directory. */
  readonly parent?: string;
  readonly nodes?: number;
  /** Of each node. Its `addresses` must leave the ports after its peer address free. Default: 1. */
  readonly workers?: number;
  readonly shards?: number;
  readonly replicas?: number;
  /** Merged into every node's configuration file. */
  readonly config?: Readonly<Record<string, unknown>>;
  /** Chooses listen addresses, once per start attempt. */
  readonly addresses: (ids: readonly string[]) => Promise<readonly NodeAddresses[]>;
  /** Issues certificates for new nodes into the cluster's directory, and returns the settings that use them. */
  readonly secureNodes?: (dir: string, ids: readonly string[], places: readonly NodeAddresses[]) => object;
  /** Called once for each node, with its empty data directory, before anything is started. */
  readonly prepare?: (node: LocalNode) => void;
  /** Customizes a node's command line. Called each time the node starts. */
  readonly launch?: (id: string) => NodeLaunch;
  /** Called when a node's process has been started. */
  readonly onStart?: (node: LocalNode) => void;
  /** Called when a node's process exits. */
  readonly onExit?: (node: LocalNode, ended: ExitStatus) => void;
  /** Called for each node once it has stopped for the last time, before its data directory is deleted. */
  readonly release?: (node: LocalNode) => void;
}

/** Addresses as `host:port`. */
export interface NodeAddresses {
  readonly http: string;
  readonly peer: string;
  /** The address that peers connect to. Default: `peer`. */
  readonly advertisedPeer?: string;
  /** Opens a listener for the Redis protocol. */
  readonly redis?: string;
}

export interface NodeLaunch {
  /** The path of another build of `quorate`. */
  readonly main?: string;
  /** Prepended to the command line. */
  readonly prefix?: readonly string[];
  /** An undefined value removes an inherited variable. */
  readonly environment?: Readonly<NodeJS.ProcessEnv>;
  /** Runs the node in its own process group, so that Ctrl-C does not reach it. */
  readonly detached?: boolean;
}

export interface LocalNode {
  readonly id: string;
  readonly http: string;
  /** The URL for the Redis protocol, if it is enabled. */
  readonly redis?: string;
  readonly configFile: string;
  readonly dataDir: string;
  readonly logFile: string;
  process: ChildProcess | null;
}

export interface ExitStatus {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

/** The current environment without variables that would configure the nodes, except for the build of LevelDB. */
export function nodeEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^(QUORATE_(?!LEVELDB$)|NODE_OPTIONS$)/.test(name)),
  );
}

export const probe = (node: LocalNode, path: string): Promise<RawResponse> =>
  rawRequest(node.http, path, { timeoutMs: PROBE_MS });

export class ProcessCluster {
  readonly dir: string;
  readonly #nodes: LocalNode[] = [];
  /** The size of each node's log when it was last started. */
  readonly #logStarts = new Map<LocalNode, number>();
  readonly #options: ProcessClusterOptions;

  constructor(options: ProcessClusterOptions) {
    this.dir = mkdtempSync(join(options.parent ?? tmpdir(), 'quorate-'));
    this.#options = options;
  }

  /**
   * Creates a cluster, starts its initial nodes and waits until it is healthy.
   * @throws with the last lines of the nodes' logs if it does not start
   */
  static async bootstrap<Cluster extends ProcessCluster>(create: () => Cluster): Promise<Cluster> {
    for (let attempt = 1; ; attempt++) {
      const cluster = create();
      try {
        await cluster.#startInitialNodes();
        return cluster;
      } catch (error) {
        // Another process may take a port between the probe and the bind. Start over with new ports.
        const raced = cluster.nodes.some((node) => cluster.logOf(node).includes('EADDRINUSE'));
        const logs = cluster.#logTails();
        await cluster.close();
        if (raced && attempt < START_ATTEMPTS) continue;
        const reason = (error as Error).message;
        throw new Error(`cluster failed to start: ${reason}${logs && `; last log lines:\n${logs}`}`, { cause: error });
      }
    }
  }

  async #startInitialNodes(): Promise<void> {
    const { nodes: count = 3, shards = 2, replicas = Math.min(3, count), addresses, secureNodes } = this.#options;
    const ids = Array.from({ length: count }, (_, i) => `n${i + 1}`);
    const places = await addresses(ids);
    const nodes = Object.fromEntries(ids.map((id, i) => [id, places[i]!.advertisedPeer ?? places[i]!.peer]));
    const settings = { bootstrap: { nodes, shards, replicas }, ...secureNodes?.(this.dir, ids, places) };
    for (const [i, id] of ids.entries()) this.#add(id, places[i]!, settings);
    for (const node of this.nodes) this.startNode(node);
    await this.whenHealthy();
  }

  #add(id: string, { http, peer, redis, advertisedPeer = peer }: NodeAddresses, settings: object): LocalNode {
    const { config, workers = 1, secureNodes, prepare } = this.#options;
    const urlOf = (scheme: string, address: string): string => `${scheme}${secureNodes ? 's' : ''}://${address}`;
    const node: LocalNode = {
      id,
      http: urlOf('http', http),
      ...(redis && { redis: urlOf('redis', redis) }),
      configFile: join(this.dir, `${id}.yaml`),
      dataDir: join(this.dir, id),
      logFile: join(this.dir, `${id}.log`),
      process: null,
    };
    mkdirSync(node.dataDir);
    const addresses = { listen: { http, peer, redis }, advertise: { http, peer: advertisedPeer } };
    writeFileSync(
      node.configFile,
      stringify({ id, data_dir: node.dataDir, ...addresses, ...(workers > 1 && { workers }), ...settings, ...config }),
    );
    this.#nodes.push(node);
    prepare?.(node);
    return node;
  }

  get nodes(): readonly LocalNode[] {
    return this.#nodes;
  }

  /** Starts a new node that joins the cluster through `peers`. Does not wait until it is ready. */
  joinAt(id: string, place: NodeAddresses, peers: readonly string[]): LocalNode {
    const node = this.#add(id, place, { join: [...peers], ...this.#options.secureNodes?.(this.dir, [id], [place]) });
    this.startNode(node);
    return node;
  }

  /** Removes a stopped node and its files, except its log. */
  forget(node: LocalNode): void {
    if (node.process !== null) throw new Error(`${node.id} is still running`);
    this.#nodes.splice(this.#nodes.indexOf(node), 1);
    this.#options.release?.(node);
    rmSync(node.dataDir, { recursive: true, force: true });
    rmSync(node.configFile, { force: true });
  }

  get endpoints(): readonly string[] {
    return this.nodes.map((node) => node.http);
  }

  node(id: string): LocalNode {
    const node = this.nodes.find((candidate) => candidate.id === id);
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  get running(): readonly LocalNode[] {
    return this.nodes.filter((node) => node.process !== null);
  }

  logOf(node: LocalNode): string {
    return existsSync(node.logFile) ? readFileSync(node.logFile, 'utf8') : '';
  }

  #logTails(): string {
    return this.nodes
      .map((node) => `${node.id}: ${this.logOf(node).trimEnd().split('\n').slice(-LOG_TAIL_LINES).join('\n    ')}`)
      .join('\n');
  }

  startNode(node: LocalNode): void {
    if (node.process !== null) throw new Error(`${node.id} is already running`);
    const { program, launch, onStart, onExit } = this.#options;
    const log = openSync(node.logFile, 'a');
    this.#logStarts.set(node, fstatSync(log).size);
    const { main = program.main, prefix = [], environment = {}, detached = false } = launch?.(node.id) ?? {};
    const line = [...prefix, process.execPath, ...program.flags, main, 'node', '--config', node.configFile];
    const child = spawn(line[0]!, line.slice(1), {
      detached,
      // As under `quorate dev`, the node exits when the IPC channel closes, so it cannot outlive this process.
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...program.variables, ...nodeEnvironment(), QUORATE_DEV_CHILD: '1', ...environment },
    });
    closeSync(log);
    node.process = child;
    child.once('exit', (code, signal) => {
      if (node.process === child) node.process = null;
      onExit?.(node, { code, signal });
    });
    onStart?.(node);
  }

  /** Signals the node and returns its exit code, or null if it died from the signal or was not running. */
  async kill(node: LocalNode, signal: NodeJS.Signals = 'SIGKILL'): Promise<number | null> {
    const gone = this.whenExited(node);
    node.process?.kill(signal);
    // Without `setpriv`, a paused worker would not end by itself. Their ports and files must be free before the node starts again.
    const workers = signal === 'SIGKILL' && node.process !== null ? [...this.workerPids(node).values()] : [];
    for (const pid of workers) signalProcess(pid, signal);
    while (!workers.every(hasEnded)) await sleep(EXIT_POLL_MS);
    return (await gone).code;
  }

  /** By worker, the pids that the log of the node's latest start shows. Empty if the node is one process. */
  workerPids(node: LocalNode): Map<number, number> {
    return workerPidsIn(
      existsSync(node.logFile) ? readFileSync(node.logFile).toString('utf8', this.#logStarts.get(node)) : '',
    );
  }

  whenExited(node: LocalNode): Promise<ExitStatus> {
    const child = node.process;
    if (child === null) return Promise.resolve({ code: null, signal: null });
    return new Promise((done) => child.once('exit', (code, signal) => done({ code, signal })));
  }

  /** Fetches the cluster status from the first node that responds. */
  clusterView(): Promise<ClusterView> {
    return this.getJson<ClusterView>('/v1/cluster');
  }

  protected async getJson<T>(path: string): Promise<T> {
    let last: unknown = new Error('no node is running');
    for (const node of this.running) {
      try {
        const response = await probe(node, path);
        if (response.status === 200) return jsonOf<T>(response);
        last = new Error(`${path}: ${response.status} ${response.body}`);
      } catch (error) {
        last = error;
      }
    }
    throw last;
  }

  /** Waits until every group has a leader and every running node is ready. Throws at once if no node is running. */
  async whenHealthy(timeoutMs = READY_MS): Promise<ClusterView> {
    const view = await until('a healthy cluster', timeoutMs, async () => {
      if (this.running.length === 0) return 'exited';
      for (const node of this.running) {
        const ready = await probe(node, '/readyz');
        if (ready.status !== 200) throw new Error(`${node.id} is not ready: ${ready.body}`);
      }
      const view = await this.clusterView();
      const led = view.shards.every((shard) => shard.leader !== null) && view.controller.leader !== null;
      return led && view.shards.length > 0 ? view : null;
    });
    if (view === 'exited') throw new Error('no node is running');
    return view;
  }

  /** Kills the nodes and deletes the directory. */
  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => this.kill(node)));
    for (const node of this.nodes) this.#options.release?.(node);
    rmSync(this.dir, { recursive: true, force: true });
  }
}
