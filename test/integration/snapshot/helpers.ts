/** Sends snapshot reads to a simulated cluster, and interrupts them between their steps. */
import { onTestFinished } from 'vitest';
import { SnapshotRead } from '../../../src/kv/data/snapshot-reads/snapshot-read.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { spyOn } from '../../sim/common/spy.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';

export interface Page {
  readonly status: number;
  readonly items: readonly { readonly key: string; readonly value: string }[];
  readonly count?: number;
  readonly cursor?: string;
  readonly detail?: string;
}

export async function request(cluster: SimCluster, method: 'GET' | 'DELETE', path: string, node = 'n1'): Promise<Page> {
  const response = await cluster.http.send({ method, url: `http://${node}:80${path}`, headers: {}, timeoutMs: 60_000 });
  return { ...JSON.parse(Buffer.from(response.body).toString()), status: response.status };
}

export const list = (cluster: SimCluster, query: string, node?: string): Promise<Page> =>
  request(cluster, 'GET', `/v1/kv?${query}`, node);

export const keysOf = ({ items }: Page): string[] => items.map(({ key }) => key);

export const sleep = (cluster: SimCluster, ms: number): Promise<void> =>
  new Promise((resolve) => cluster.scheduler.after(ms, resolve));

/** Waits until the engines of all replicas, from which pages are read, have the acknowledged writes. */
export async function reachEngines(cluster: SimCluster): Promise<void> {
  await sleep(cluster, 300);
  await Promise.all(cluster.nodes.flatMap(({ host }) => host.groups().map((id) => host.get(id)!.settled())));
}

/** Runs `work` once the next list has read `first`, and only then lets it read the other shards. */
export function betweenShards(cluster: SimCluster, first: number, work: () => Promise<unknown>): () => void {
  const isFirst = (machine: KvStateMachine) => cluster.nodes.some(({ host }) => host.get(first)?.machine === machine);
  let open = (): void => {};
  const done = new Promise<void>((resolve) => {
    open = resolve;
  });
  let hasRun = false;
  const restore = spyOn(
    KvStateMachine.prototype,
    'listPage',
    (listPage) =>
      async function (this: KvStateMachine, range) {
        if (!isFirst(this)) await done;
        const page = await listPage.call(this, range);
        if (isFirst(this) && !hasRun) {
          hasRun = true;
          void work()
            .then(() => reachEngines(cluster))
            .then(open);
        }
        return page;
      },
  );
  onTestFinished(restore);
  return restore;
}

/** Runs `work` between the collect and the confirmation of the next `times` rounds of any read. */
export function beforeConfirm(work: () => Promise<unknown>, times = 1): void {
  let left = times;
  const restore = spyOn(
    SnapshotRead.prototype,
    'confirm',
    (confirm) =>
      async function (this: SnapshotRead, samples) {
        if (left-- > 0) await work();
        return confirm.call(this, samples);
      },
  );
  onTestFinished(restore);
}

/** Repeats each step in a loop of its own. `stop` returns how often each ran, and the longest time that one took. */
export function keepRunning(cluster: SimCluster, steps: readonly (() => Promise<unknown>)[]) {
  const counts = steps.map(() => 0);
  let slowestMs = 0;
  let isStopped = false;
  const loops = steps.map(async (step, i) => {
    for (; !isStopped; counts[i]!++) {
      const startMs = cluster.scheduler.nowMs;
      await step();
      slowestMs = Math.max(slowestMs, cluster.scheduler.nowMs - startMs);
    }
  });
  const ended = Promise.all(loops);
  ended.catch(() => undefined);
  return async function stop(): Promise<{ fewest: number; slowestMs: number }> {
    isStopped = true;
    await cluster.settle(ended);
    return { fewest: Math.min(...counts), slowestMs };
  };
}
