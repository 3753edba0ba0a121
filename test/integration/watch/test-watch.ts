/** Opens watches on a simulated cluster through the HTTP route. */

import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { type ExchangeResponse, handleApi } from '../../support/http-exchange.ts';
import { type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { parseEvents, type ReceivedEvent } from '../../support/watch-events.ts';

export function call(
  cluster: SimCluster,
  node: string,
  line: string,
  headers = {},
  body = '',
): Promise<ExchangeResponse> {
  const [method, url] = line.split(' ') as [string, string];
  return cluster.settle(handleApi(cluster.node(node).kv, { method, url, headers, body: Buffer.from(body) }));
}

/** Resolves to the problem document of a watch that must not open. */
export async function rejection(cluster: SimCluster, node: string, query: string): Promise<unknown> {
  const { status, body } = await call(cluster, node, `GET /v1/watch?${query}`);
  return status === 200 ? { status } : JSON.parse(body.toString());
}

export class TestWatch {
  readonly events: ReceivedEvent[] = [];
  largestChunk = 0;
  readonly #cluster: SimCluster;
  readonly stream: NonNullable<ExchangeResponse['stream']>;

  private constructor(cluster: SimCluster, { stream, body }: ExchangeResponse) {
    if (stream === undefined) throw new Error(body.toString());
    this.#cluster = cluster;
    this.stream = stream;
  }

  /** The stream is read only during `until`, so the watcher is slow at all other times. */
  static async connect(cluster: SimCluster, node: string, query: string, headers = {}): Promise<TestWatch> {
    return new TestWatch(cluster, await call(cluster, node, `GET /v1/watch?${query}`, headers));
  }

  /** Connects and reads up to `synced`. */
  static async open(cluster: SimCluster, node: string, query: string, headers = {}): Promise<TestWatch> {
    const watch = await TestWatch.connect(cluster, node, query, headers);
    await watch.next('synced');
    return watch;
  }

  /** Resolves to the query that resumes a watch from now. */
  static async bookmark(cluster: SimCluster, query: string): Promise<string> {
    const watch = await TestWatch.open(cluster, 'n1', query);
    watch.stream.close();
    return `${query}&cursor=${watch.cursor}`;
  }

  get cursor(): string {
    return this.events.findLast(({ id }) => id !== undefined)!.id!;
  }

  /** `key=value` for a put, otherwise the event and the key. */
  get changes(): string[] {
    const changes = this.events.filter(({ key }) => key !== undefined);
    return changes.map(({ event, key, value }) => (event === 'put' ? `${key}=${value}` : `${event} ${key}`));
  }

  async until(condition: () => boolean): Promise<void> {
    const deadlineMs = this.#cluster.scheduler.nowMs + 60_000;
    while (!condition()) {
      const chunk = await this.#cluster.settle(this.stream.next());
      if (chunk === null || this.#cluster.scheduler.nowMs > deadlineMs) {
        throw new Error(
          `the watch ended or stalled after ${this.changes.slice(-5)} ${JSON.stringify(this.events.at(-1))}`,
        );
      }
      this.largestChunk = Math.max(this.largestChunk, chunk.length);
      this.events.push(...parseEvents(chunk));
    }
  }

  /** Reads until a further event of this kind arrives. */
  async next(kind: string): Promise<ReceivedEvent> {
    const from = this.events.length;
    const find = () => this.events.slice(from).find(({ event }) => event === kind);
    await this.until(() => find() !== undefined);
    return find()!;
  }

  /** Reads at least `count` changes in total and returns all of them. */
  async read(count: number): Promise<string[]> {
    await this.until(() => this.changes.length >= count);
    return this.changes;
  }
}

export const ownerOf = (cluster: SimCluster, key: string): number =>
  cluster.nodes[0]!.maps.ownerOf(slotOfKey(Buffer.from(key)));

export async function moveKey(cluster: SimCluster, key: string, to: number): Promise<void> {
  const request = { slots: `${slotOfKey(Buffer.from(key))}`, to: `s${to}`, dry_run: false };
  unwrap(await cluster.settle(cluster.node('n1').admin.move(request, 8_000)));
  await cluster.untilPlanEnds();
}
