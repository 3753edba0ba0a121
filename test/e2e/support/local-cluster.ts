/** Runs a cluster of real node processes for tests and benchmarks, in a temporary directory and on free ports. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { type Access, jsonOf, rawRequest, setAccess } from '../../../src/kv/chaos/support/raw-http.js';
import { until } from '../../../src/kv/chaos/support/until.js';
import { ALLOCATOR_VARIABLES, NODE_FLAGS } from '../../../src/kv/cli/node/runtime-flags.js';
import {
  type ClusterView,
  type MapView,
  QuorateClient,
  type QuorateClientOptions,
} from '../../../src/kv/client/index.js';
import type { LocalSecurity } from '../../../src/kv/config/tls/cert-directory.js';
import { freePorts } from './ports.js';
import { PROGRAM } from './program.js';

export { until } from '../../../src/kv/chaos/support/until.js';

const START_ATTEMPTS = 5;
const PROBE_MS = 2_000;
/** Only ends a wait that hangs. On a busy machine, a node that restarts under load can need over 30 s. */
const READY_MS = 120_000;
/** Enough for an uncaught error with its stack and properties. */
const LOG_TAIL_LINES = 25;

export interface LocalClusterOptions {
  readonly nodes?: number;
  readonly shards?: number;
  readonly replicas?: number;
  /** Enables TLS and tokens, with the files of `quorate certs create` in `<dir>/certs`. */
  readonly secure?: boolean;
  /** Opens a listener for the Redis protocol on each initial node. */
  readonly redis?: boolean;
  /** Merged into every node's configuration file. */
  readonly config?: Readonly<Record<string, unknown>>;
  /** Chooses listen addresses, once per start attempt. Default: free ports on 127.0.0.1. */
  readonly addresses?: (ids: readonly string[]) => Promise<readonly NodeAddresses[]>;
  /** Called once for each node, with its empty data directory, before anything is started. */
  readonly prepare?: (node: LocalNode) => void;
  /** Customizes a node's command line. Called each time the node starts. */
  readonly launch?: (id: string) => NodeLaunch;
  /** Called when a node's process exits. */
  readonly onExit?: (node: LocalNode, ended: ExitStatus) => void;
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

async function freeAddresses(ids: readonly string[]): Promise<NodeAddresses[]> {
  const ports = await freePorts(ids.length * 2);
  return ids.map((_, i) => ({ http: `127.0.0.1:${ports[i]}`, peer: `127.0.0.1:${ports[ids.length + i]}` }));
}

const accessIn = (dir: string): Access => ({
  ca: readFileSync(join(dir, 'certs/ca.crt'), 'utf8'),
  token: readFileSync(join(dir, 'certs/root.token'), 'utf8').trim(),
});

/** Issues the nodes' certificates and returns the settings that use them. */
function secureNodes(dir: string, ids: readonly string[], places: readonly NodeAddresses[]): LocalSecurity['config'] {
  const hosts = places.map(({ http }) => new URL(`https://${http}`).hostname);
  const args = [PROGRAM, 'certs', 'create', `--nodes=${ids}`, `--hosts=${hosts}`, '--output=json'];
  const output = execFileSync(process.execPath, args, { cwd: dir, env: nodeEnvironment(), encoding: 'utf8' });
  for (const { http } of places) setAccess(`https://${http}`, accessIn(dir));
  return JSON.parse(output).config;
}

const urlOf = (address: string, { secure }: LocalClusterOptions, scheme = 'http'): string =>
  `${scheme}${secure ? 's' : ''}://${address}`;
const probe = (node: LocalNode, path: string) => rawRequest(node.http, path, { timeoutMs: PROBE_MS });

async function prepareNodes(dir: string, options: LocalClusterOptions): Promise<LocalNode[]> {
  const count = options.nodes ?? 3;
  const ids = Array.from({ length: count }, (_, i) => `n${i + 1}`);
  const places = await (options.addresses ?? freeAddresses)(ids);
  const peers = Object.fromEntries(ids.map((id, i) => [id, places[i]!.advertisedPeer ?? places[i]!.peer]));
  const security = options.secure ? secureNodes(dir, ids, places) : {};
  const redisPorts = options.redis ? await freePorts(count) : [];
  return ids.map((id, i): LocalNode => {
    const dataDir = join(dir, id);
    mkdirSync(dataDir);
    const configFile = join(dir, `${id}.yaml`);
    const { http, peer } = places[i]!;
    const redis = options.redis ? `127.0.0.1:${redisPorts[i]}` : places[i]!.redis;
    const config = {
      id,
      data_dir: dataDir,
      listen: { http, peer, ...(redis && { redis }) },
      advertise: { http, peer: peers[id] },
      bootstrap: { nodes: peers, shards: options.shards ?? 2, replicas: options.replicas ?? Math.min(3, count) },
      ...security,
      ...options.config,
    };
    writeFileSync(configFile, stringify(config));
    const node = {
      id,
      http: urlOf(http, options),
      ...(redis && { redis: urlOf(redis, options, 'redis') }),
      configFile,
      dataDir,
      logFile: join(dir, `${id}.log`),
      process: null,
    };
    options.prepare?.(node);
    return node;
  });
}

export class LocalCluster {
  readonly #nodes: LocalNode[];
  readonly dir: string;
  readonly #options: LocalClusterOptions;
  readonly #clients: QuorateClient[] = [];

  private constructor(dir: string, nodes: readonly LocalNode[], options: LocalClusterOptions) {
    this.dir = dir;
    this.#nodes = [...nodes];
    this.#options = options;
  }

  static async start(options: LocalClusterOptions = {}): Promise<LocalCluster> {
    for (let attempt = 1; ; attempt++) {
      const dir = mkdtempSync(join(tmpdir(), 'quorate-'));
      const cluster = new LocalCluster(dir, await prepareNodes(dir, options), options);
      try {
        for (const node of cluster.nodes) cluster.startNode(node);
        await cluster.whenHealthy();
        return cluster;
      } catch (error) {
        // Another process may take a port between the probe and the bind. Start over with new ports.
        const raced = cluster.nodes.some((node) => cluster.logOf(node).includes('EADDRINUSE'));
        const logs = cluster.#logTails();
        await cluster.close();
        if (!raced || attempt === START_ATTEMPTS)
          throw new Error(`cluster failed to start; last log lines:\n${logs}`, { cause: error });
      }
    }
  }

  get nodes(): readonly LocalNode[] {
    return this.#nodes;
  }

  /** Starts a new node that joins the cluster. Does not wait until it is ready. */
  async join(id: string): Promise<LocalNode> {
    const place = (await freeAddresses([id]))[0]!;
    const view = await this.clusterView();
    return this.joinAt(
      id,
      place,
      view.nodes.map((node) => node.peer),
    );
  }

  /** Like `join`, with explicit listen addresses and seed `peers`. */
  joinAt(id: string, { http, peer, redis, advertisedPeer = peer }: NodeAddresses, peers: readonly string[]): LocalNode {
    const dataDir = join(this.dir, id);
    mkdirSync(dataDir);
    const configFile = join(this.dir, `${id}.yaml`);
    const advertise = { http, peer: advertisedPeer };
    const config = { id, data_dir: dataDir, listen: { http, peer, redis }, advertise, join: [...peers] };
    const security = this.#options.secure ? secureNodes(this.dir, [id], [{ http, peer }]) : {};
    writeFileSync(configFile, stringify({ ...config, ...security, ...this.#options.config }));
    const logFile = join(this.dir, `${id}.log`);
    const urls = { http: urlOf(http, this.#options), ...(redis && { redis: urlOf(redis, this.#options, 'redis') }) };
    const node: LocalNode = { id, ...urls, configFile, dataDir, logFile, process: null };
    this.#options.prepare?.(node);
    this.#nodes.push(node);
    this.startNode(node);
    return node;
  }

  /** Removes a stopped node and its files, except its log. */
  forget(node: LocalNode): void {
    if (node.process !== null) throw new Error(`${node.id} is still running`);
    this.#nodes.splice(this.#nodes.indexOf(node), 1);
    rmSync(node.dataDir, { recursive: true, force: true });
    rmSync(node.configFile, { force: true });
  }

  get endpoints(): readonly string[] {
    return this.nodes.map((node) => node.http);
  }

  /** The client options `ca` and `token` (an admin's) if the cluster is secure. */
  get access(): Partial<Access> {
    return this.#options.secure ? accessIn(this.dir) : {};
  }

  /** Returns a new client, by default an admin's for all nodes. It is closed with the cluster. */
  connect(options: Partial<QuorateClientOptions> = {}): QuorateClient {
    const client = new QuorateClient({ endpoints: this.endpoints, ...this.access, ...options });
    this.#clients.push(client);
    return client;
  }

  /** The environment in which the CLI reaches this cluster. */
  get environment(): NodeJS.ProcessEnv {
    const secure = this.#options.secure && {
      QUORATE_CA: join(this.dir, 'certs/ca.crt'),
      QUORATE_TOKEN: this.access.token,
    };
    return { ...nodeEnvironment(), QUORATE_ENDPOINTS: this.endpoints.join(','), ...secure };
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
    const log = openSync(node.logFile, 'a');
    const { main = PROGRAM, prefix = [], environment = {}, detached = false } = this.#options.launch?.(node.id) ?? {};
    const program = [process.execPath, ...NODE_FLAGS, main, 'node', '--config', node.configFile];
    const [command, ...args] = [...prefix, ...program] as [string, ...string[]];
    const child = spawn(command, args, {
      detached,
      // The node exits when the IPC channel closes, so it cannot outlive this process.
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...ALLOCATOR_VARIABLES, ...nodeEnvironment(), QUORATE_DEV_CHILD: '1', ...environment },
    });
    closeSync(log);
    node.process = child;
    child.once('exit', (code, signal) => {
      if (node.process === child) node.process = null;
      this.#options.onExit?.(node, { code, signal });
    });
  }

  /** Starts the node if necessary and waits until it is ready. Rejects if the process exits first. */
  async whenReady(node: LocalNode, timeoutMs = READY_MS): Promise<void> {
    if (node.process === null) this.startNode(node);
    let ended = false;
    await until(`${node.id} to be ready`, timeoutMs, async () => {
      ended = node.process === null;
      return ended || (await probe(node, '/readyz')).status === 200;
    });
    if (ended) throw new Error(`${node.id} ended: ${this.logOf(node).trimEnd().split('\n').at(-1)}`);
  }

  /** Signals the node and returns its exit code, or null if it died from the signal or was not running. */
  async kill(node: LocalNode, signal: NodeJS.Signals = 'SIGKILL'): Promise<number | null> {
    const gone = this.whenExited(node);
    node.process?.kill(signal);
    return (await gone).code;
  }

  whenExited(node: LocalNode): Promise<ExitStatus> {
    const child = node.process;
    if (child === null) return Promise.resolve({ code: null, signal: null });
    return new Promise((done) => child.once('exit', (code, signal) => done({ code, signal })));
  }

  /** Fetches the cluster status from the first node that responds. */
  clusterView(): Promise<ClusterView> {
    return this.#getJson<ClusterView>('/v1/cluster');
  }

  map(epoch?: number): Promise<MapView> {
    return this.#getJson<MapView>(`/v1/cluster/map${epoch === undefined ? '' : `?epoch=${epoch}`}`);
  }

  async #getJson<T>(path: string): Promise<T> {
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

  /** Waits until every group has a leader and every running node is ready. */
  async whenHealthy(timeoutMs = READY_MS): Promise<ClusterView> {
    return until('a healthy cluster', timeoutMs, async () => {
      for (const node of this.running) {
        const ready = await probe(node, '/readyz');
        if (ready.status !== 200) throw new Error(`${node.id} is not ready: ${ready.body}`);
      }
      const view = await this.clusterView();
      const led = view.shards.every((shard) => shard.leader !== null) && view.controller.leader !== null;
      return led && view.shards.length > 0 ? view : null;
    });
  }

  /** Waits for the leader of `group`, which is `controller` or a shard name. */
  async leaderOf(group: string): Promise<LocalNode> {
    const id = await until(`a leader of ${group}`, 15_000, async () => {
      const { controller, shards } = await this.clusterView();
      return group === 'controller' ? controller.leader : shards.find((each) => each.id === group)?.leader;
    });
    return this.node(id);
  }

  async close(): Promise<void> {
    for (const client of this.#clients) client.close();
    await Promise.all(this.nodes.map((node) => this.kill(node)));
    rmSync(this.dir, { recursive: true, force: true });
  }
}
