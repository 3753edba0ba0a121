/** `npm run bench -- mirror`: measures how fast a mirror copies and catches up, and what its cuts cost the source's writers. */

import { execFile, spawn } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { readFlags, whole } from '../command-line.ts';
import { startFollower } from '../e2e/support/follower.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { PROGRAM } from '../e2e/support/program.ts';
import { alternate } from './support/compare.ts';
import { runLoad } from './support/http-load.ts';
import { figure, print } from './support/output.ts';
import { warmUp } from './support/warm-up.ts';
import { fill, scheduled, uniformLoad } from './support/workload.ts';

const { keys, rounds, seconds, rate } = readFlags(
  { script: 'bench mirror', about: 'Measure the speed of a mirror, and the latency that it adds at the source.' },
  {
    keys: { ...whole('number of keys with 100-byte values'), default: '50000' },
    rate: { ...whole('PUTs per second while latency is measured'), default: '200' },
    seconds: { ...whole('duration of a round'), default: '10' },
    rounds: { ...whole('rounds of each case'), default: '3' },
  },
);

const source = await LocalCluster.start({ shards: 3 });
const destination = await LocalCluster.start({ nodes: 2 });
const command = [PROGRAM, 'mirror', `--endpoints=${source.endpoints}`, `--to=${destination.endpoints}`];

async function measureLatency(): Promise<void> {
  await warmUp(async () => (await runLoad(uniformLoad(source, keys, 0), seconds * 1_000)).perSecond);
  // The prefix has no keys, because the destination's work would run on the cores of the source.
  const mirror = spawn(process.execPath, [...command, '--prefix=unused/'], { stdio: 'ignore' });
  const follower = startFollower(join(source.dir, 'backups'), source.environment);
  const pids = [mirror.pid!, follower.pid];
  try {
    await follower.next();
    const results = await alternate([0, 1, 2], rounds, async (running) => {
      for (const [i, pid] of pids.entries()) process.kill(pid, i < running ? 'SIGCONT' : 'SIGSTOP');
      const result = await runLoad(scheduled(uniformLoad(source, keys, 0), rate), seconds * 1_000, seconds * 200);
      if (result.errors > 0) throw new Error(`${result.errors} requests failed`);
      return result.p99Ms;
    });
    for (const [i, name] of ['alone', 'with a mirror', 'with a mirror and a continuous backup'].entries())
      print(`p99 of PUTs ${name}: ${results[i]!.map(figure).join(', ')} ms`);
  } finally {
    mirror.kill('SIGKILL');
    process.kill(follower.pid, 'SIGCONT');
    await follower.stop();
  }
}

try {
  for (const name of ['full copy', 'catching up']) {
    await fill(source, keys);
    const startMs = performance.now();
    await promisify(execFile)(process.execPath, [...command, '--prefix=k', '--once']);
    print(`${name}: ${figure((keys * 1_000) / (performance.now() - startMs))} keys/s`);
  }
  await measureLatency();
} finally {
  await Promise.all([source.close(), destination.close()]);
}
