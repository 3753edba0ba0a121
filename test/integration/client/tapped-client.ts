/** The production client on a simulated cluster, with its own clock and with requests that a test can intercept. */

import { expect } from 'vitest';
import {
  type HttpRequest,
  type HttpResponse,
  type Lock,
  QuorateClient,
  type QuorateClientOptions,
} from '../../../src/kv/client/index.ts';
import { SimClock } from '../../support/clock.ts';
import { nodeIds, SimCluster } from '../scenarios/helpers.ts';

type Interceptor = (request: HttpRequest, forward: () => Promise<HttpResponse>) => Promise<HttpResponse>;

export class TappedClient {
  readonly client: QuorateClient;
  readonly clock: SimClock;
  /** Data requests only, as for `intercept`. */
  readonly sent: HttpRequest[] = [];
  intercept: Interceptor | null = null;

  constructor(cluster: SimCluster, options: Partial<QuorateClientOptions> = {}) {
    this.clock = new SimClock(cluster.scheduler);
    this.client = new QuorateClient({
      endpoints: nodeIds(cluster).map((id) => `http://${id}`),
      clock: this.clock,
      random: cluster.random.fork(`tapped ${cluster.random.next()}`),
      send: (request) => {
        const forward = () => cluster.http.send(request);
        if (/\/v1\/cluster|\/livez/.test(request.url)) return forward();
        this.sent.push(request);
        return this.intercept?.(request, forward) ?? forward();
      },
      ...options,
    });
  }

  interceptOnce(intercept: Interceptor): void {
    this.intercept = (request, forward) => {
      this.intercept = null;
      return intercept(request, forward);
    };
  }
}

/** Delivers the request, but not its response. */
export const loseResponse: Interceptor = (_, forward) => forward().then(() => Promise.reject(new Error('reset')));

interface Scene {
  readonly cluster: SimCluster;
  readonly tap: TappedClient;
  readonly client: QuorateClient;
  /** A second client. */
  readonly other: QuorateClient;
  sleep(delayMs: number): Promise<void>;
}

type Shape = Partial<Parameters<typeof SimCluster.healthy>[0]>;

/** Releases a lock in the name of its lease, as another process could. The holder is not told. */
export async function breakLock(cluster: SimCluster, { key, value, token }: Lock): Promise<void> {
  const url = `http://n1/v1/locks/${encodeURIComponent(`${key}`)}?lease=${JSON.parse(value).id}&token=${token}`;
  const { body } = await cluster.http.send({ method: 'DELETE', url, headers: {}, timeoutMs: 5_000 });
  expect(JSON.parse(`${body}`)).toEqual({ released: true });
}

/** Runs `play` on three nodes and two shards while simulated time advances. */
export async function simulate(play: (scene: Scene) => Promise<void>, shape: Shape = {}): Promise<void> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...shape });
  const tap = new TappedClient(cluster);
  const sleep = (delayMs: number) => new Promise<void>((resolve) => cluster.scheduler.after(delayMs, resolve));
  const scene = { cluster, tap, client: tap.client, other: new TappedClient(cluster).client, sleep };
  await cluster.settle(
    tap.client.admin.cluster().then(() => play(scene)),
    120_000,
  );
}
