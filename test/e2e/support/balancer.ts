/** A TCP load balancer that behaves like a Kubernetes Service: it follows readiness late, and never retries or moves a connection. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { onTestFinished } from 'vitest';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { LocalCluster, LocalNode } from './local-cluster.ts';

const CHECK_MS = 500;

export interface Balancer {
  /** URLs. */
  readonly http: string;
  readonly redis: string;
  /** Nodes that an operator has taken out. They get no new connections, whatever their health. */
  readonly disabled: Set<LocalNode>;
  /** True if the node gets new connections. */
  routesTo(node: LocalNode): boolean;
  connectionsTo(node: LocalNode): number;
}

/** Starts a balancer that acts on each health check after `lagMs`. It is closed when the current test ends. */
export async function balancerForTest({ nodes }: Pick<LocalCluster, 'nodes'>, lagMs: number): Promise<Balancer> {
  const ready = new Set(nodes);
  const disabled = new Set<LocalNode>();
  const targets = () => [...ready].filter((node) => !disabled.has(node));
  const open = new Map<Socket, LocalNode>();
  const check = async (node: LocalNode): Promise<void> => {
    const response = await rawRequest(node.http, '/readyz?serving', { anonymous: true }).catch(() => null);
    setTimeout(() => ready[response?.status === 200 ? 'add' : 'delete'](node), lagMs).unref();
  };
  await Promise.all(nodes.map(check));
  const timer = setInterval(() => nodes.map(check), CHECK_MS);
  onTestFinished(() => {
    clearInterval(timer);
    for (const socket of open.keys()) socket.destroy();
  });

  const listen = async (protocol: 'http' | 'redis'): Promise<string> => {
    const options = { allowHalfOpen: true, noDelay: true };
    let turn = 0;
    const server = createServer(options, (client) => {
      const node = targets()[turn++ % targets().length];
      if (node === undefined) return void client.resetAndDestroy();
      const target = connect({ ...options, host: '127.0.0.1', port: Number(new URL(node[protocol]!).port) });
      open.set(target, node);
      target.on('error', () => client.destroy()).on('close', () => open.delete(target));
      client.on('error', () => target.destroy());
      client.pipe(target).pipe(client);
    });
    onTestFinished(() => void server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    return (nodes[0]![protocol] ?? '').replace(/\d+$/, String((server.address() as AddressInfo).port));
  };
  return {
    http: await listen('http'),
    redis: await listen('redis'),
    disabled,
    routesTo: (node) => targets().includes(node),
    connectionsTo: (node) => [...open.values()].filter((each) => each === node).length,
  };
}
