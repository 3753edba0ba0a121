/** Runs a cluster of real node processes for tests and benchmarks, in a temporary directory and on free ports. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Access, setAccess } from '../../../src/kv/chaos/support/raw-http.ts';
import { until } from '../../../src/kv/chaos/support/until.ts';
import {
  type LocalNode,
  type NodeAddresses,
  nodeEnvironment,
  ProcessCluster,
  type ProcessClusterOptions,
  probe,
  READY_MS,
} from '../../../src/kv/chaos/testbed/process-cluster.ts';
import { ALLOCATOR_VARIABLES, NODE_FLAGS } from '../../../src/kv/cli/node/runtime-flags.ts';
import { type MapView, QuorateClient, type QuorateClientOptions } from '../../../src/kv/client/index.ts';
import type { LocalSecurity } from '../../../src/kv/config/tls/cert-directory.ts';
import { freePorts } from './ports.ts';
import { PROGRAM } from './program.ts';

export { until } from '../../../src/kv/chaos/support/until.ts';
export {
  type LocalNode,
  type NodeLaunch,
  nodeEnvironment,
} from '../../../src/kv/chaos/testbed/process-cluster.ts';

/** The default `addresses` are free ports on 127.0.0.1. */
export interface LocalClusterOptions extends Partial<Omit<ProcessClusterOptions, 'program' | 'secureNodes'>> {
  /** Enables TLS and tokens, with the files of `quorate certs create` in `<dir>/certs`. */
  readonly secure?: boolean;
  /** Opens a listener for the Redis protocol on each initial node. */
  readonly redis?: boolean;
  /** The most workers that a node will have. Default: `workers`. */
  readonly maxWorkers?: number;
}

async function freeAddresses(ids: readonly string[], workers = 1): Promise<NodeAddresses[]> {
  const ports = await freePorts(ids.length * (1 + workers));
  return ids.map((_, i) => ({ http: `127.0.0.1:${ports[i]}`, peer: `127.0.0.1:${ports[ids.length + i * workers]}` }));
}

async function withRedis(places: readonly NodeAddresses[]): Promise<NodeAddresses[]> {
  const ports = await freePorts(places.length);
  return places.map((place, i) => ({ ...place, redis: `127.0.0.1:${ports[i]}` }));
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

export class LocalCluster extends ProcessCluster {
  readonly #isSecure: boolean;
  readonly #maxWorkers: number | undefined;
  readonly #clients: QuorateClient[] = [];

  private constructor({ secure = false, redis = false, ...options }: LocalClusterOptions) {
    const maxWorkers = options.maxWorkers ?? options.workers;
    const { addresses = (ids) => freeAddresses(ids, maxWorkers) } = options;
    super({
      ...options,
      ...(secure && { secureNodes }),
      program: { main: PROGRAM, flags: NODE_FLAGS, variables: ALLOCATOR_VARIABLES },
      addresses: redis ? (ids) => addresses(ids).then(withRedis) : addresses,
    });
    this.#isSecure = secure;
    this.#maxWorkers = maxWorkers;
  }

  static start(options: LocalClusterOptions = {}): Promise<LocalCluster> {
    return ProcessCluster.bootstrap(() => new LocalCluster(options));
  }

  /** Starts a new node that joins the cluster. Does not wait until it is ready. */
  async join(id: string): Promise<LocalNode> {
    const place = (await freeAddresses([id], this.#maxWorkers))[0]!;
    const view = await this.clusterView();
    return this.joinAt(
      id,
      place,
      view.nodes.map((node) => node.peer),
    );
  }

  /** The client options `ca` and `token` (an admin's) if the cluster is secure. */
  get access(): Partial<Access> {
    return this.#isSecure ? accessIn(this.dir) : {};
  }

  /** Returns a new client, by default an admin's for all nodes. It is closed with the cluster. */
  connect(options: Partial<QuorateClientOptions> = {}): QuorateClient {
    const client = new QuorateClient({ endpoints: this.endpoints, ...this.access, ...options });
    this.#clients.push(client);
    return client;
  }

  /** The environment in which the CLI reaches this cluster. */
  get environment(): NodeJS.ProcessEnv {
    const secure = this.#isSecure && { QUORATE_CA: join(this.dir, 'certs/ca.crt'), QUORATE_TOKEN: this.access.token };
    return { ...nodeEnvironment(), QUORATE_ENDPOINTS: this.endpoints.join(','), ...secure };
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

  map(epoch?: number): Promise<MapView> {
    return this.getJson<MapView>(`/v1/cluster/map${epoch === undefined ? '' : `?epoch=${epoch}`}`);
  }

  /** Waits for the leader of `group`, which is `controller` or a shard name. */
  async leaderOf(group: string): Promise<LocalNode> {
    const id = await until(`a leader of ${group}`, 15_000, async () => {
      const { controller, shards } = await this.clusterView();
      return group === 'controller' ? controller.leader : shards.find((each) => each.id === group)?.leader;
    });
    return this.node(id);
  }

  override close(): Promise<void> {
    for (const client of this.#clients) client.close();
    return super.close();
  }
}
