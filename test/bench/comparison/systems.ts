/** Puts Quorate, etcd and Valkey behind one interface, driven by the Go load generator in `test/bench/kvload`. */
import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalClusterOptions } from '../../e2e/support/local-cluster.ts';
import { CALLERS, CHECKOUT, runClientLoad } from '../support/client-load.ts';
import { withCluster } from '../support/cluster.ts';
import { type LoadResult, runLoad, WARMUP_MS } from '../support/http-load.ts';
import { pidOf } from '../support/process-usage.ts';
import { CLIENTS, fill, randomKey, randomValue, uniformLoad } from '../support/workload.ts';
import { type Etcd, withEtcd } from './etcd.ts';
import { AWAITED_REPLICAS, withValkey } from './valkey.ts';

export const GENERATOR = join(CHECKOUT, '.tmp/kvload');
const FILL_CLIENTS = 24;

export interface Job {
  readonly workload:
    | 'put'
    | 'get'
    | 'batch'
    | 'keyed-batch'
    | 'rate-limit'
    | `ycsb-${string}`
    | `txn-${string}`
    | 'transfer'
    | 'lock'
    | 'watch'
    | 'feed'
    | 'quota'
    | 'quota-put';
  readonly durationMs: number;
  /** Load before the measurement. Default: `WARMUP_MS`. */
  readonly warmupMs?: number;
  /** Scheduled operations per second. */
  readonly rate?: number;
  /** Makes concurrent calls on one instance of the system's client library. */
  readonly library?: boolean;
  /** Default: `CLIENTS`, or `CALLERS` for a library. */
  readonly clients?: number;
}

/** A running cluster that holds the keys. */
export interface System {
  readonly name: string;
  readonly pids: readonly number[];
  run(job: Job): Promise<LoadResult>;
}

/** Starts a system, and stops it after `work`. */
export type Launcher = <T>(keys: number, work: (system: System) => Promise<T>) => Promise<T>;

/** Returns false if Go is missing or the build fails. */
export const buildGenerator = (): boolean =>
  spawnSync('go', ['build', '-o', GENERATOR], { cwd: join(CHECKOUT, 'test/bench/kvload'), stdio: 'inherit' }).status ===
  0;

/** Writes the keys, and returns a function that runs jobs on them. */
export async function goGenerator(
  system: string,
  endpoints: readonly string[],
  keys: number,
  wait = 0,
): Promise<System['run']> {
  const generate = async (flags: object): Promise<string> => {
    const args = Object.entries({ system, endpoints, keys, wait, ...flags }).map(
      ([name, value]) => `-${name}=${value}`,
    );
    const { stdout, stderr } = await promisify(execFile)(GENERATOR, args);
    process.stderr.write(stderr);
    return stdout;
  };
  await generate({ workload: 'fill', clients: FILL_CLIENTS });
  return async (job) => {
    const { workload, rate = 0, library: shared = false, clients = shared ? CALLERS : CLIENTS } = job;
    const warmup = `${job.warmupMs ?? WARMUP_MS}ms`;
    return JSON.parse(await generate({ workload, rate, shared, clients, warmup, duration: `${job.durationMs}ms` }));
  };
}

/** The substitute where Go is not installed. It has no YCSB workloads. */
async function nodeGenerator(endpoints: readonly string[], keys: number): Promise<System['run']> {
  await fill({ endpoints }, keys);
  return ({ workload, durationMs, rate }) =>
    runLoad({ ...uniformLoad({ endpoints }, keys, workload === 'get' ? 1 : 0), rate }, durationMs);
}

export const etcdLauncher =
  (etcd: Etcd): Launcher =>
  (keys, work) =>
    withEtcd(etcd, async ({ endpoints, pids }) =>
      work({ name: 'etcd', pids, run: await goGenerator('etcd', endpoints, keys) }),
    );

export const quorateLauncher =
  (name: string, options: LocalClusterOptions, hasGo: boolean): Launcher =>
  (keys, work) =>
    withCluster(options, async ({ endpoints, nodes }) => {
      const generate = await (hasGo ? goGenerator('quorate', endpoints, keys) : nodeGenerator(endpoints, keys));
      const get = (client: QuorateClient) => client.get(randomKey(keys));
      const put = (client: QuorateClient) => client.put(randomKey(keys), randomValue());
      const run = (job: Job) =>
        job.library ? runClientLoad(endpoints, job.workload === 'get' ? get : put, job.durationMs) : generate(job);
      return work({ name, pids: nodes.map(pidOf), run });
    });

/** Quorate through the Redis protocol. Needs Go. */
export const redisLauncher =
  (shards: number): Launcher =>
  (keys, work) =>
    withCluster({ shards, redis: true }, async ({ nodes }) => {
      const run = await goGenerator(
        'redis',
        nodes.map(({ redis }) => redis!),
        keys,
      );
      return work({ name: 'Quorate, Redis protocol', pids: nodes.map(pidOf), run });
    });

/** Needs Go, and `valkey-server` on the PATH. */
export const valkeyLauncher: Launcher = (keys, work) =>
  withValkey(async (url, pids) =>
    work({ name: 'Valkey', pids, run: await goGenerator('redis', [url], keys, AWAITED_REPLICAS) }),
  );

/** Runs `work` while all the systems are up. */
export function withSystems<T>(
  [first, ...others]: readonly Launcher[],
  keys: number,
  work: (systems: readonly System[]) => Promise<T>,
): Promise<T> {
  return first ? first(keys, (system) => withSystems(others, keys, (rest) => work([system, ...rest]))) : work([]);
}
