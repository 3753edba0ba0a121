/** `quorate/embedded`: a real cluster inside the calling process, for an application's own tests. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type AdminClient, type PlanView, QuorateClient } from '../../client/index.ts';
import { NodeSet } from './node-set.ts';

const PLAN_POLL_MS = 50;

export interface ClusterOptions {
  /** The number of nodes, from 2 to 9. They are named `n1`, `n2` and so on. Default: 3. */
  readonly nodes?: number;
  /** The initial number of shards. Default: 2. */
  readonly shards?: number;
  /** Requires TLS and tokens, with a CA and an admin token made for this cluster. Default: false. */
  readonly secure?: boolean;
  /** Node settings by dotted path, such as `{ 'log.level': 'info' }`. See docs/operators/configuration.md. */
  readonly settings?: Readonly<Record<string, string | number | boolean>>;
}

export interface EmbeddedCluster {
  /** The nodes' base URLs, starting with that of `n1`. They stay the same across restarts. */
  readonly endpoints: readonly string[];
  /** The same for the Redis protocol. With `secure`, they begin with `rediss://`, and `token` is the password. */
  readonly redisUrls: readonly string[];
  /** With `secure`: the client options of the same names. The token has the `admin` role. */
  readonly ca?: string;
  readonly token?: string;
  /** A client for all nodes, which is closed with the cluster. */
  readonly client: QuorateClient;
  /** Stops a node gracefully and keeps its data. Does nothing if it is already stopped. */
  stopNode(id: string): Promise<void>;
  /** Starts a stopped node. Resolves once it listens; it then catches up in the background. */
  startNode(id: string): Promise<void>;
  /**
   * Changes the number of shards and resolves when the plan is done. A plan waits while a shard has no majority.
   * @throws QuorateError if the plan is rejected; Error if it fails or is cancelled
   */
  reshard(shards: number): Promise<PlanView>;
  /** Stops all nodes and deletes their data. Leaves no socket, timer or thread behind. Idempotent. */
  close(): Promise<void>;
}

/**
 * Starts a cluster on free loopback ports, with its data in a temporary directory. Resolves when it serves requests.
 * @throws TypeError for an invalid option
 * @example
 * const cluster = await startCluster();
 * await cluster.client.put('greeting', 'hello');
 * await cluster.stopNode('n1');
 * await cluster.close();
 */
export async function startCluster(options: ClusterOptions = {}): Promise<EmbeddedCluster> {
  const { nodes: count = 3, shards = 2, secure = false, settings, ...unknown } = options;
  for (const name in unknown) throw new TypeError(`${name}: unknown option`);
  const nodes = await NodeSet.open(count, secure, { 'bootstrap.shards': shards, 'log.level': 'silent', ...settings });
  const client = new QuorateClient({ endpoints: nodes.endpoints, ...nodes.access });
  return {
    endpoints: nodes.endpoints,
    redisUrls: nodes.redisUrls,
    ...nodes.access,
    client,
    stopNode: (id) => nodes.stop(id),
    startNode: (id) => nodes.start(id),
    reshard: (target) => reshard(client.admin, target),
    close() {
      client.close();
      return nodes.close();
    },
  };
}

async function reshard(admin: AdminClient, shards: number): Promise<PlanView> {
  let plan = await admin.reshard({ shards });
  while (plan.state !== 'done') {
    if (plan.state === 'failed' || plan.state === 'cancelled') {
      throw new Error(`plan ${plan.id} ${plan.state}: ${plan.reason}`);
    }
    await sleep(PLAN_POLL_MS);
    plan = await admin.request('GET /v1/admin/reshard/{id}', { id: plan.id });
  }
  return plan;
}
