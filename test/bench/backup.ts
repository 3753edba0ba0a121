/** `npm run bench -- backup`: measures the time and memory of the commands for a single backup and for a day's chain. */
import { join } from 'node:path';
import { S3Target } from '../../src/kv/tools/backup/archive/s3-target.ts';
import { readFlags, someOf, whole } from '../command-line.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { measureCli } from '../e2e/support/measured-cli.ts';
import { hasSeaweed, startSeaweed } from '../e2e/support/seaweed.ts';
import { chainKey, writeLongChain } from '../support/long-chain.ts';
import { mib } from './support/output.ts';
import { fillWithPuts } from './support/workload.ts';

const { keys, points, changes, parts } = readFlags(
  { script: 'bench backup', about: 'Measure a single backup, and a chain of restore points in S3.' },
  {
    parts: someOf('what to measure', ['single', 'chain']),
    keys: { ...whole('number of keys with 100-byte values'), default: '1000000' },
    points: { ...whole('number of restore points in the chain'), default: '8640' },
    changes: { ...whole('number of keys that each point overwrites'), default: '100' },
  },
);

const report = (label: string, elapsedMs: number, rest: string): void =>
  console.log(`${label.padEnd(44)}${(elapsedMs / 1_000).toFixed(1).padStart(7)} s  ${rest}`);

async function measure(label: string, env: NodeJS.ProcessEnv, ...args: string[]): Promise<void> {
  const { elapsedMs, peakBytes, out } = await measureCli(args, env);
  report(label, elapsedMs, `peak memory ${mib(peakBytes)}  ${/^restored \d+ keys?/.exec(out)?.[0] ?? ''}`);
}

const cleanups: (() => Promise<void>)[] = [];

async function startCluster(): Promise<LocalCluster> {
  const cluster = await LocalCluster.start({ shards: 3 });
  cleanups.push(() => cluster.close());
  return cluster;
}

async function single(): Promise<void> {
  const source = await startCluster();
  const startMs = performance.now();
  await fillWithPuts(source, keys);
  report('single PUTs', performance.now() - startMs, `${keys} keys`);
  const target = join(source.dir, 'backup');
  await measure('backup create', source.environment, 'backup', 'create', target);
  await measure('backup verify', {}, 'backup', 'verify', target);
  await measure('restore', (await startCluster()).environment, 'restore', target);
}

async function chain(): Promise<void> {
  if (!hasSeaweed()) return console.log('the chain is skipped: it needs weed (SeaweedFS)');
  const target = 's3://backups/day';
  const s3 = await startSeaweed('backups', (stop) => cleanups.push(stop));
  const times = await writeLongChain(new S3Target(target, s3), { keys, points, changes });
  console.log(`${points} restore points of ${changes} changes each, in S3:`);
  await measure('backup log --prefix', s3, 'backup', 'log', target, '--prefix=k');
  await measure('backup log --key', s3, 'backup', 'log', target, '--key', chainKey(0));
  const early = await startCluster();
  await measure('restore of the base', { ...early.environment, ...s3 }, 'restore', target, '--at', times[0]!);
  const preview = ['restore', target, '--prefix=k', '--dry-run', '--json'];
  await measure('restore --prefix --dry-run, against the base', { ...early.environment, ...s3 }, ...preview);
  await cleanups.pop()!();
  const env = { ...(await startCluster()).environment, ...s3 };
  await measure('restore', env, 'restore', target);
  const undo = ['restore', target, '--at', times.at(-2)!];
  await measure('restore --prefix --exact, one point back', env, ...undo, '--prefix=k', '--exact');
  await measure('restore --key', env, ...undo, '--key', chainKey(0));
}

const PARTS = { single, chain };
for (const part of parts) await PARTS[part]().finally(() => Promise.all(cleanups.splice(0).map((stop) => stop())));
