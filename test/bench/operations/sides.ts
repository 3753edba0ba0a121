/** Runs the same operations on a build of Quorate, through the interfaces that users call, or on etcd over gRPC. */
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { Redis } from 'ioredis';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { type Etcd, withEtcd } from '../comparison/etcd.ts';
import { GENERATOR } from '../comparison/systems.ts';
import { buildIn, withCluster } from '../support/cluster.ts';
import { stopwatch } from '../support/output.ts';
import { pidOf } from '../support/process-usage.ts';
import type { Case, Keys, Tools } from './cases.ts';

const SHARDS = 3;

export interface Side {
  readonly name: string;
  readonly pids: readonly number[];
  /** Returns null if the system has no such operation. Otherwise the result runs it, and returns its duration in ms. */
  prepare(test: Case, keys: Keys, repeats: number): Promise<(() => Promise<number>) | null>;
}

export type SideLauncher = (work: (side: Side) => Promise<void>) => Promise<void>;

const run = (program: string, args: readonly string[], env = process.env): Promise<string> =>
  promisify(execFile)(program, args, { env, maxBuffer: 2 ** 30 }).then(({ stdout }) => stdout);

export const quorateSide =
  (name: string, checkout: string): SideLauncher =>
  (work) =>
    withCluster({ shards: SHARDS, redis: true, ...buildIn(checkout) }, async (cluster) => {
      const built = await import(pathToFileURL(resolve(checkout, 'dist/kv/client/index.js')).href);
      const client: QuorateClient = new built.QuorateClient({ endpoints: cluster.endpoints });
      const redis = new Redis(cluster.nodes[0]!.redis!);
      const file = join(cluster.dir, 'input');
      const tools: Tools = {
        client,
        redis,
        file,
        cli: (...args) =>
          run(process.execPath, [resolve(checkout, 'dist/kv/cli/main.js'), ...args], cluster.environment),
      };
      const prepare: Side['prepare'] = async (test, keys, repeats) => {
        if (test.input !== undefined) await writeFile(file, test.input(keys));
        await test.setUp?.(tools, keys);
        return async () => {
          const elapsedMs = stopwatch();
          for (let i = 0; i < repeats; i++) await test.run(tools, keys);
          return elapsedMs();
        };
      };
      try {
        await work({ name, pids: cluster.nodes.map(pidOf), prepare });
      } finally {
        client.close();
        redis.disconnect();
      }
    });

export const etcdSide =
  (etcd: Etcd): SideLauncher =>
  (work) =>
    withEtcd(etcd, ({ endpoints, pids }) =>
      work({
        name: 'etcd',
        pids,
        async prepare({ etcd: operation }, { prefix, count, valueBytes }, repeats) {
          const flags = {
            system: 'etcd',
            endpoints,
            operation,
            prefix,
            keys: count,
            'value-bytes': valueBytes,
            repeats,
          };
          const args = Object.entries(flags).map(([name, value]) => `-${name}=${value}`);
          return operation === undefined ? null : async () => Number(await run(GENERATOR, ['-shared', ...args]));
        },
      }),
    );
