/** Starts a simulated cluster that requires tokens, and sends requests to chosen nodes. */
import type { NewTokenView } from '../../../src/kv/api/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { authSettings, ROOT_TOKEN } from '../../support/sim-auth.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

export const CACHE_MS = 10_000;
export const APP_GRANTS = [
  { prefix: 'app/', access: 'readwrite' },
  { prefix: 'shared/', access: 'read' },
];

interface RequestOptions {
  readonly node?: string;
  readonly body?: unknown;
  readonly headers?: Record<string, string>;
}

export type SecureCluster = Awaited<ReturnType<typeof secureCluster>>;

export async function secureCluster({
  open = false,
  ...options
}: {
  nodes?: number;
  seed?: number;
  level?: number;
  open?: boolean;
} = {}) {
  const auth = open ? {} : { auth: authSettings(CACHE_MS) };
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...auth, ...options });

  /** @param line such as `GET /v1/whoami` */
  async function call(token: string, line: string, { node = 'n1', body, headers }: RequestOptions = {}) {
    const [method, url] = line.split(' ') as [string, string];
    const bytes = Buffer.from(JSON.stringify(body) ?? '');
    const request = { method, url, headers: { ...headers, Authorization: `Bearer ${token}` }, body: bytes };
    const response = await cluster.settle(serveRequest(cluster.node(node), request));
    const text = String(response.body);
    return { ...response, text, json: () => JSON.parse(text) };
  }
  const asRoot = (line: string, body?: unknown) => call(ROOT_TOKEN, line, { body });

  /** Creates a role and a token for it. */
  async function issue(name = 'app', grants = APP_GRANTS, ttl?: string): Promise<NewTokenView> {
    await asRoot(`PUT /v1/admin/roles/${name}`, { grants });
    return (await asRoot('POST /v1/admin/tokens', { name, roles: [name], ttl })).json();
  }

  /** Opens a watch and keeps reading it. */
  async function watch(token: string, query: string, node = 'n1') {
    const { stream } = await call(token, `GET /v1/watch?${query}`, { node });
    const seen = { text: '', ended: false };
    const read = async (): Promise<void> => {
      for (let chunk = await stream!.next(); chunk !== null; chunk = await stream!.next()) seen.text += chunk;
      seen.ended = true;
    };
    void read();
    return seen;
  }

  const statusAt = async (node: string, token: string) => (await call(token, 'GET /v1/whoami', { node })).status;
  return { cluster, call, asRoot, issue, watch, statusAt };
}
