/** Two simulated clusters, and mirrors between them whose requests a test can intercept. */
import { expect, it } from 'vitest';
import { isMirrorKey } from '../../../src/kv/api/data/mirror-keys.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { Mirror, type MirrorOptions } from '../../../src/kv/tools/mirror/mirror.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { SimCluster } from '../scenarios/helpers.ts';

export const ALL = Buffer.alloc(0);

export async function contentsOf(client: QuorateClient): Promise<string[]> {
  const lines: string[] = [];
  for await (const { key, value, contentType, expiresInMs } of client.list({ pageSize: 1_000 })) {
    if (!isMirrorKey(key)) lines.push(`${key.toString('latin1')}=${value} ${contentType} ${expiresInMs !== null}`);
  }
  return lines;
}

type Shape = Partial<Parameters<typeof SimCluster.healthy>[0]>;

/** @param shape of the destination */
export async function createScene(seed?: number, shape: Shape = {}, sourceShape: Shape = {}) {
  const from = await SimCluster.healthy({ nodes: 3, shards: 2, ...(seed && { seed }), ...sourceShape });
  const to = await SimCluster.healthy({
    nodes: 3,
    shards: 3,
    seed: seed ? seed + 1_000_000 : 2,
    scheduler: from.scheduler,
    ...shape,
  });
  const [source, destination] = [new TappedClient(from).client, new TappedClient(to).client];
  const warnings: string[] = [];
  const sleep = (delayMs: number) => new Promise<void>((resolve) => from.scheduler.after(delayMs, resolve));
  const start = (options: Partial<MirrorOptions> = {}) => {
    const [reader, writer] = [new TappedClient(from), new TappedClient(to)];
    const clients = { source: reader.client, destination: writer.client, clock: reader.clock };
    const warn = (text: string) => warnings.push(text);
    const mirror = new Mirror({ ...clients, prefix: ALL, id: `${from.random.next()}`, once: false, warn, ...options });
    const stop = new AbortController();
    /** The error message, if any. */
    const ended = mirror.run(stop.signal).catch((error: Error) => error.message);
    return { mirror, reader, writer, ended, stop: () => stop.abort() };
  };
  const until = async (condition: () => unknown) => {
    while (!(await condition())) await sleep(20);
  };
  /** Trusts the reported lag, so that an optimistic one fails the comparison. */
  const expectEqual = async (mirror: Mirror) => {
    const sinceMs = from.scheduler.nowMs;
    await until(() => (mirror.status.lag_ms ?? Number.POSITIVE_INFINITY) < from.scheduler.nowMs - sinceMs - 1);
    expect(await contentsOf(destination)).toEqual(await contentsOf(source));
  };
  return { from, to, source, destination, warnings, sleep, start, until, expectEqual };
}

export type Scene = Awaited<ReturnType<typeof createScene>>;
type Play = (scene: Scene) => Promise<void>;

export const scenario = (title: string, play: Play, tags: string[] = [], shape: Shape = {}, sourceShape: Shape = {}) =>
  it(title, { tags }, async () => {
    const scene = await createScene(undefined, shape, sourceShape);
    await scene.from.settle(play(scene), 120_000);
  });

export const slowScenario = (title: string, play: Play, shape: Shape = {}, sourceShape: Shape = {}) =>
  scenario(title, play, ['slow'], shape, sourceShape);

/** Sends one request to a node, without a client's retries. Resolves to the error code, or else to `ok`. */
export async function codeAt(cluster: SimCluster, node: string, line: string, json?: unknown): Promise<string> {
  const [method, path] = line.split(' ') as ['PUT', string];
  const body = json === undefined ? {} : { body: Buffer.from(JSON.stringify(json)) };
  const response = await cluster.http.send({
    method,
    url: `http://${node}${path}`,
    headers: {},
    timeoutMs: 10_000,
    ...body,
  });
  return response.status < 300 ? 'ok' : JSON.parse(`${response.body}`).code;
}

export const putAll = (client: QuorateClient, keys: string[], value = 'v') =>
  Promise.all(keys.map((key) => client.put(key, value)));
