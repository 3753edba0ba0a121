/**
 * `npm run bench -- pruning`: writes for longer than idempotency records and the history are kept, and reports the CPU
 * time and the bytes that reach the device. A machine's speed drifts over so many minutes, so the end is compared with a
 * younger cluster that runs at the same time. Exits with 1 if a write fails.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, valued, whole } from '../command-line.ts';
import { checkEtcd, type Etcd, withEtcd } from './comparison/etcd.ts';
import { buildGenerator, goGenerator } from './comparison/systems.ts';
import { CHECKOUT } from './support/client-load.ts';
import { buildIn, withCluster } from './support/cluster.ts';
import { figure, MACHINE, print } from './support/output.ts';
import { counting, cpuTimeMs, ioOf, pidOf } from './support/process-usage.ts';
import { randomKey, randomValue } from './support/workload.ts';

/** As in the batches of the load generator for etcd. */
const BURST = 100;
/** The younger cluster starts after this share of the periods. By default, it then ends just before its pruning begins. */
const YOUNG_FROM = 0.3;

const flags = readFlags(
  {
    script: 'bench pruning',
    about: 'Write at a fixed rate until old records are pruned, and report the cost per write.',
  },
  {
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    baseline: { type: 'string', describe: 'also measure this built checkout' },
    keys: { ...whole('number of keys'), default: '100000' },
    rate: { ...whole('writes per second', BURST), default: '1000' },
    seconds: { ...whole('duration of a period'), default: '60' },
    periods: { ...whole('number of periods'), default: '14' },
  },
);
const periodMs = flags.seconds * 1000;
if (flags.etcd && !buildGenerator()) throw new Error('the load generator for etcd needs Go');
const startMs = performance.now();

/**
 * Prints a line for each period from `first` on.
 * @param written returns the number of writes so far. A busy machine may not keep up the rate.
 */
async function report(name: string, pids: readonly number[], first: number, written: () => number): Promise<void> {
  for (let period = first; period < flags.periods; period++) {
    const [cpuMs, bytes] = [counting(pids, cpuTimeMs), counting(pids, (pid) => ioOf(pid).writtenBytes)];
    const before = written();
    await sleep(Math.max(0, startMs + (period + 1) * periodMs - performance.now()));
    const writes = written() - before;
    const costs = [`${figure((1000 * cpuMs()) / writes)} µs`, `${figure(bytes() / writes)} bytes`];
    print(`${name}, period ${period + 1}`, `${figure(writes)} writes`, ...costs);
  }
}

const remainingMs = (): number => startMs + flags.periods * periodMs - performance.now();

async function runQuorate(name: string, checkout: string, first = 0): Promise<void> {
  await sleep(first * periodMs);
  await withCluster({ shards: 1, ...buildIn(checkout) }, async ({ nodes }, client) => {
    let writes = 0;
    const reported = report(name, nodes.map(pidOf), first, () => writes);
    for (let dueMs = performance.now(); remainingMs() > 0; dueMs += (1000 * BURST) / flags.rate) {
      await sleep(Math.max(0, dueMs - performance.now()));
      await Promise.all(Array.from({ length: BURST }, () => client.put(randomKey(flags.keys), randomValue())));
      writes += BURST;
    }
    await reported;
  });
}

const runEtcd = (etcd: Etcd): Promise<unknown> =>
  withEtcd(etcd, async ({ endpoints, pids }) => {
    const run = await goGenerator('etcd', endpoints, flags.keys);
    const job = {
      workload: 'batch',
      rate: flags.rate / BURST,
      clients: 4,
      durationMs: Math.ceil(remainingMs()),
    } as const;
    const [{ errors }] = await Promise.all([
      run(job),
      report('etcd', pids, 0, () => (flags.rate * performance.now()) / 1000),
    ]);
    if (errors > 0) throw new Error(`${errors} requests to etcd failed`);
  });

console.log(`${MACHINE}; per write, on three nodes. The first period of each cluster includes its start.`);
await Promise.all([
  runQuorate('Quorate', CHECKOUT),
  runQuorate('younger', CHECKOUT, Math.floor(YOUNG_FROM * flags.periods)),
  flags.baseline && runQuorate('baseline', flags.baseline),
  flags.etcd && runEtcd(flags.etcd),
]);
