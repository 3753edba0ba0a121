/** `npm run bench -- follow`: measures what a restore point reads and stores, and what `--follow` costs the writers. */

import { execFile } from 'node:child_process';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { readFlags, whole } from '../command-line.ts';
import { startFollower } from '../e2e/support/follower.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { PROGRAM } from '../e2e/support/program.ts';
import { alternate, rangeOf, ratioOf } from './support/compare.ts';
import { type LoadOptions, runLoad } from './support/http-load.ts';
import { figure, mib, print, times } from './support/output.ts';
import { memoryOf, pidOf, whenIdle } from './support/process-usage.ts';
import { warmUp } from './support/warm-up.ts';
import { fill, randomKey, randomValue, scheduled, uniformLoad } from './support/workload.ts';

const { keys, rounds, seconds } = readFlags(
  { script: 'bench follow', about: 'Measure the cost of a continuous backup.' },
  {
    keys: { ...whole('number of keys with 100-byte values'), default: '1000000' },
    seconds: { ...whole('duration of a round; the default covers two restore points'), default: '20' },
    rounds: { ...whole('rounds of each comparison'), default: '5' },
  },
);

const cluster = await LocalCluster.start();
const target = join(cluster.dir, 'backups');

/** Returns the bytes that the nodes have read for backups, and those that the target holds. */
async function totals(): Promise<[read: number, stored: number]> {
  const metrics = await Promise.all(cluster.endpoints.map((endpoint) => rawRequest(endpoint, '/metrics')));
  const read = metrics.map(({ body }) => /^quorate_background_bytes_total\S*"backup"\S* (.*)$/m.exec(String(body))![1]);
  const files = readdirSync(target, { recursive: true, encoding: 'utf8' }).map((name) => statSync(join(target, name)));
  return [read.reduce((sum, bytes) => sum + Number(bytes), 0), files.reduce((sum, { size }) => sum + size, 0)];
}

/** Prints the ratio with and without the command, and returns the figure without it. */
async function compare(name: string, load: LoadOptions, field: 'perSecond' | 'p99Ms'): Promise<number> {
  const [followed, alone] = await alternate([true, false], rounds, async (follows) => {
    // The command first catches up with the writes of the other side.
    if (follows) await follower.next();
    await whenIdle(cluster.nodes.map(pidOf), 10_000);
    if (!follows) process.kill(follower.pid, 'SIGSTOP');
    // After a whole interval under load, both points of the round have their full size.
    const result = await runLoad(load, seconds * 1_000, seconds * 500);
    process.kill(follower.pid, 'SIGCONT');
    if (result.errors > 0) throw new Error(`${result.errors} requests failed`);
    return result[field];
  });
  const ratio = ratioOf(followed!.map((value, i) => [value, alone![i]!]));
  print(name, ratio.pair.map(figure).join(' / '), times(ratio.median), `(${rangeOf(ratio)})`);
  return ratio.pair[1];
}

await fill(cluster, keys);
const follower = startFollower(target, cluster.environment);
try {
  await follower.next();
  const base = await totals();
  await cluster
    .connect()
    .batch(Array.from({ length: 100 }, () => ({ op: 'put', key: randomKey(keys), value: randomValue() })));
  await follower.next();
  for (const [i, total] of (await totals()).entries()) {
    const bytes = total - base[i]!;
    print(`100 changes ${['read', 'store'][i]} ${bytes} bytes, 1/${Math.round(base[i]! / bytes)} of a full backup`);
  }
  const puts = uniformLoad(cluster, keys, 0);
  await warmUp(async () => (await runLoad(puts, seconds * 1_000)).perSecond);
  const peak = await compare('PUT/s with and without --follow', puts, 'perSecond');
  await compare('p99 in ms at a tenth of that', scheduled(puts, peak / 10), 'p99Ms');
  print(`memory of the command: ${mib(memoryOf(follower.pid).residentBytes)}`);
  const startMs = performance.now();
  await promisify(execFile)(process.execPath, [PROGRAM, 'backup', 'verify', target]);
  print(`backup verify: ${mib((await totals())[1])} in ${figure((performance.now() - startMs) / 1_000)} s`);
} finally {
  await follower.stop().finally(() => cluster.close());
}
