/** Plain HTTP requests and small tools for the tests of logs. */
import type { Log, QuorateClient } from '../../../src/kv/client/index.ts';
import { activeLevel, LEVEL_6 } from '../../../src/shardctrl/index.ts';
import type { SimCluster } from '../scenarios/helpers.ts';

export const LOG = '{t}/log';
export const PATH = `/v1/logs/${encodeURIComponent(LOG)}`;
export const PROTECTED = { code: 'log_protected', status: 409 };

export const entry = (position: number, log = LOG) => `${log}/${String(position).padStart(20, '0')}`;
export const upTo = (length: number) => Array.from({ length }, (_, index) => index + 1);

/** Appends the numbers from 1, in order. */
export async function fill(client: QuorateClient, length: number, log = LOG) {
  for (let at = 0; at < length; at += 500) {
    const txn = client.txn();
    for (const number of upTo(length).slice(at, at + 500)) txn.append(log, `${number}`);
    await txn.commit();
  }
}

export async function valuesOf(log: Log, after: string | number = 'oldest') {
  return (await Array.fromAsync(log.read({ after }))).map(({ value }) => `${value}`);
}

export const keysOf = async (client: QuorateClient, prefix = '{') =>
  (await Array.fromAsync(client.list({ prefix }))).map(({ key }) => `${key}`);

/** Sends one request without retries. Returns the fields of the response, and its status. */
export async function send(cluster: SimCluster, line: string, body?: unknown, node = 'n1') {
  const [method, path] = line.split(' ') as ['GET', string];
  const request = { method, url: `http://${node}${path}`, headers: {}, timeoutMs: 100_000 };
  const response = await cluster.http.send({
    ...request,
    ...(body !== undefined && { body: Buffer.from(JSON.stringify(body)) }),
  });
  return { ...JSON.parse(`${response.body}`), status: response.status };
}

interface Scene {
  readonly cluster: SimCluster;
  readonly client: QuorateClient;
  sleep(delayMs: number): Promise<void>;
}

export async function upgrade({ cluster, client, sleep }: Scene) {
  const untilAll = async (holds: (node: SimCluster['nodes'][number]) => boolean) => {
    while (!cluster.nodes.every(holds)) await sleep(50);
  };
  for (const node of ['n1', 'n2', 'n3']) {
    cluster.kill(node);
    cluster.machine(node).supportedLevel = LEVEL_6;
    await cluster.boot(node);
    await untilAll(({ admin }) => admin.readiness().ready);
  }
  while ((await client.admin.upgradeStatus()).state !== 'ready') await sleep(50);
  await client.admin.finalizeUpgrade();
  await untilAll(({ maps }) => activeLevel(maps.map!) === LEVEL_6);
}
