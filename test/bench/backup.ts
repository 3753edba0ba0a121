/** `npm run bench -- backup`: measures backup and restore relative to single PUTs, and the commands' memory. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { readFlags, whole } from '../command-line.js';
import { LocalCluster } from '../e2e/support/local-cluster.js';
import { PROGRAM } from '../e2e/support/program.js';
import { mib } from './support/output.js';
import { fillWithPuts } from './support/workload.js';

const PRINT_PEAK_KIB = 'data:text/javascript,process.on("exit",()=>console.error(process.resourceUsage().maxRSS))';

const { keys } = readFlags(
  { script: 'bench backup', about: 'Measure backup and restore relative to single PUTs.' },
  { keys: { ...whole('number of keys with 100-byte values'), default: '1000000' } },
);

const rateSince = (startMs: number): number => Math.round((keys * 1_000) / (performance.now() - startMs));

async function measure({ environment: env }: LocalCluster, command: string, target: string, putRate: number) {
  const startMs = performance.now();
  const args = ['--import', PRINT_PEAK_KIB, PROGRAM, ...command.split(' '), target];
  const { stderr } = await promisify(execFile)(process.execPath, args, { env });
  const rate = rateSince(startMs);
  const peak = mib(1024 * Number(stderr.trim().split('\n').at(-1)));
  console.log(`${command.padEnd(14)}${rate} keys/s = ${(rate / putRate).toFixed(1)} × PUT, peak memory ${peak}`);
}

const source = await LocalCluster.start();
const destination = await LocalCluster.start({ shards: 3 });
try {
  const startMs = performance.now();
  await fillWithPuts(source, keys);
  const putRate = rateSince(startMs);
  console.log(`${'PUT'.padEnd(14)}${putRate} keys/s`);
  const target = join(source.dir, 'backup');
  await measure(source, 'backup create', target, putRate);
  await measure(source, 'backup verify', target, putRate);
  await measure(destination, 'restore', target, putRate);
} finally {
  await Promise.all([source.close(), destination.close()]);
}
