/**
 * `npm run bench -- scale-out`: measures throughput by the number of nodes or workers. Each process gets the same CPU
 * quota, in place of cores of its own. docs/operators/benchmarks.md describes the method. Needs Go. Does nothing without permission to
 * create cgroups. Exits with 1 if a request fails.
 */
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { defaultShardsFor } from '../../../src/kv/api/limits/cluster-limits.ts';
import { readFlags, share, someOf, valued, whole, wholeNumber } from '../../command-line.ts';
import { checkEtcd } from '../comparison/etcd.ts';
import { PAGE, updatePage } from '../comparison/report.ts';
import { buildGenerator, etcdLauncher, withSystems } from '../comparison/systems.ts';
import { buildIn } from '../support/cluster.ts';
import { figure, MACHINE } from '../support/output.ts';
import { IS_TINY } from '../support/tiny.ts';
import { CpuQuotas, PERIOD_US } from './cpu-quota.ts';
import { clusterLauncher } from './launcher.ts';
import { measure, quotaUsed } from './measure.ts';
import { chart, type Results, table } from './report.ts';

const KEYS = 10_000;
const WORKLOADS = {
  put: { name: 'PUT', workload: 'put' },
  get: { name: 'Linearizable GET', workload: 'get' },
  'txn-two': { name: 'Transaction, two random keys', workload: 'txn-two' },
  'client-put': { name: 'PUT through the client library', workload: 'put', library: true },
} as const;
const PARTS = Object.keys(WORKLOADS) as (keyof typeof WORKLOADS)[];
const TITLE = 'Throughput by the number of nodes';
const CHART = '../images/scale-out.svg';

const counts = (least: number) => (text: string) =>
  text
    .split(',')
    .map((count) => wholeNumber(count, least))
    .sort((a, b) => a - b);

const flags = readFlags(
  {
    script: 'bench scale-out',
    about: 'Measure throughput by the number of nodes, with the same CPU quota for each node.',
    examples: {
      '--etcd .tmp/etcd': 'all parts beside etcd; updates docs/operators/benchmarks.md',
      '--workers 1,3': 'three nodes with one worker, and with three',
    },
  },
  {
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    parts: someOf('what to measure', PARTS),
    nodes: { ...valued('cluster sizes', counts(3)), default: '3,6,9' },
    workers: valued('numbers of workers to compare instead, on the smallest cluster', counts(1)),
    shards: whole('number of shards; default: one per node, or with --workers one for every three workers'),
    quota: { ...share("each process's fraction of a core, from 0.1; leave time for the clients"), default: '0.14' },
    seconds: { ...whole('duration of a round'), default: '3' },
    rounds: { ...whole('number of rounds'), default: '5' },
    build: valued('a built checkout to measure instead of this one; leaves the documents alone', String),
  },
);
const { etcd, quota, rounds, build } = flags;

function quotasOrExit(): CpuQuotas {
  try {
    return new CpuQuotas();
  } catch (error) {
    console.log(`Skipped: cannot set CPU quotas (${(error as Error).message}).`);
    console.log('Run this on Linux as root, or under `systemd-run --user --scope --property Delegate=cpu`.');
    process.exit(0);
  }
}

const setup = { quotas: quotasOrExit(), quota, rounds, durationMs: flags.seconds * 1000 };
if (!buildGenerator()) throw new Error('could not build the load generator, which needs Go 1.27 or newer');
const launch = (name: string, nodes: number, workers: number, shards: number) =>
  clusterLauncher(name, { nodes, workers, shards: flags.shards ?? shards, ...(build && buildIn(build)) });
const smallest = flags.nodes[0]!;
const launchers =
  flags.workers?.map((workers) =>
    launch(`${smallest} × ${workers} workers`, smallest, workers, defaultShardsFor(smallest * workers)),
  ) ?? flags.nodes.map((nodes) => launch(`${nodes} nodes`, nodes, 1, nodes));
const results = await withSystems(
  [...launchers, ...(etcd ? [etcdLauncher(etcd)] : [])],
  KEYS,
  async (systems): Promise<Results> => {
    const workloads = [];
    for (const part of flags.parts) {
      const { name, ...load } = WORKLOADS[part];
      workloads.push({ name, rounds: await measure(systems, load, setup) });
    }
    // Compactions continue after the load.
    await sleep(setup.durationMs);
    return {
      systems: systems.map(({ name, pids }, i) => (i < launchers.length ? name : `${name}, ${pids.length} members`)),
      largest: launchers.length - 1,
      idle: await Promise.all(systems.map((system) => quotaUsed(system, setup))),
      workloads,
    };
  },
);

const report = [
  `Measured ${etcd ? `beside etcd ${etcd.version} ` : ''}on ${MACHINE},`,
  `in ${rounds} rounds of ${flags.seconds} s, with ${figure(KEYS)} keys.`,
  `Each process may use ${figure((quota * PERIOD_US) / 1000)} ms of CPU time in every ${PERIOD_US / 1000} ms.\n`,
  table(results),
  process.exitCode ? '\n**Some requests failed.**' : '\nNo request failed.',
].join('\n');
const image = chart(TITLE, `Each node is limited to ${quota} of a core, on ${MACHINE}`, results);
console.log(`\n${report}`);
if (etcd && !IS_TINY && !build && !flags.shards && !flags.workers && flags.parts.length === PARTS.length) {
  writeFileSync(join(dirname(PAGE), CHART), image);
  updatePage('npm run bench, scale-out', `![${TITLE}](${CHART})\n\n${report}`);
}
