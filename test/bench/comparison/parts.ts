/** The measurements of the comparison. Each part runs on new clusters, so the parts are independent. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { StoreLauncher } from '../large/stores.ts';
import { CALLERS } from '../support/client-load.ts';
import { alternate, medianBy } from '../support/compare.ts';
import { type LoadResult, WARMUP_MS } from '../support/http-load.ts';
import { figure, printLoad } from '../support/output.ts';
import { counting, cpuTimeMs, ioOf, memoryOf, wakeupsOf, whenIdle } from '../support/process-usage.ts';
import { IS_TINY } from '../support/tiny.ts';
import { warmUp } from '../support/warm-up.ts';
import { CLIENTS } from '../support/workload.ts';
import { measureRecovery } from './recovery.ts';
import type { Row } from './report.ts';
import { type Job, type Launcher, type System, withSystems } from './systems.ts';

export const ROUNDS = IS_TINY ? 1 : 3;
const IDLE_WAIT_MS = 10_000;
const OPERATIONS = [
  ['put', 'PUT'],
  ['get', 'Linearizable GET'],
] as const;
const TRANSACTIONS = [
  ['txn-two', 'Transaction, two random keys'],
  ['txn-ten', 'Transaction, ten random keys'],
  ['txn-shared', 'Transaction, a random key and a shared key'],
  ['transfer', 'Read-modify-write transfer'],
  ['lock', 'Lock handover'],
  ['watch', `PUT delivered to ${CLIENTS} watchers`],
] as const;
const YCSB = { a: '50% updates', b: '5% updates', c: 'reads only', e: 'short scans', f: 'read-modify-write' };
/** Requests per second, far below the peak. */
const LIGHT_RATE = 200;
/** Over three nodes. These counts depend little on the machine, so the benchmark fails if they are exceeded. */
const LIMITS = { writeCalls: 20, wakeupsPerS: 250 };
const SHARD_COUNTS = [16, 64];
/** `keys` is fixed in the load generator. */
const BATCH = { keys: 100, clients: 8 };

export interface Setup {
  /** Quorate, then etcd if there is one. */
  readonly contenders: readonly Launcher[];
  /** The same systems, with control over their nodes. */
  readonly stores: readonly StoreLauncher[];
  /** Quorate through the Redis protocol. */
  readonly redis: Launcher;
  readonly valkey: Launcher | undefined;
  /** Another build of Quorate. */
  readonly baseline: Launcher | undefined;
  readonly withShards: (count: number) => Launcher;
  readonly keys: { readonly small: number; readonly ycsb: number; readonly large: number };
  /** The length of a round. */
  readonly durationMs: number;
  readonly report: (row: Row) => void;
}

interface Sample extends LoadResult {
  /** The mean over the nodes at the end of the round. */
  readonly residentMib: number;
  readonly ownMib: number;
  /** CPU time per key, on all nodes. */
  readonly cpuUs: number;
  /** System calls that write to a file, a socket or another thread, per key and on all nodes. */
  readonly writeCalls: number;
}

/** One system's rounds, and its errors including those of the warm-up. */
interface Series {
  readonly samples: readonly Sample[];
  readonly errors: number;
}

async function sample(system: System, job: Job, label: string): Promise<Sample> {
  const cpuMs = counting(system.pids, cpuTimeMs);
  const calls = counting(system.pids, (pid) => ioOf(pid).writeCalls);
  const result = await system.run(job);
  const keys =
    (job.workload.endsWith('batch') ? BATCH.keys : 1) *
    result.perSecond *
    (((job.warmupMs ?? WARMUP_MS) + job.durationMs) / 1000);
  const cpuUs = (1000 * cpuMs()) / keys;
  const writeCalls = calls() / keys;
  printLoad(label, result);
  const memory = system.pids.map(memoryOf);
  const meanMib = (field: 'residentBytes' | 'ownBytes') =>
    memory.reduce((sum, node) => sum + node[field], 0) / memory.length / 2 ** 20;
  // Compaction that is still running would slow down the next system.
  await whenIdle(system.pids, Math.min(IDLE_WAIT_MS, job.durationMs));
  return {
    ...result,
    writeCalls,
    cpuUs,
    residentMib: meanMib('residentBytes'),
    ownMib: meanMib('ownBytes'),
  };
}

/** Runs the job until the system's rate is level. Returns the number of errors. */
async function warmUpWith(system: System, job: Job): Promise<number> {
  let errors = 0;
  await warmUp(async () => {
    const result = await system.run(job);
    printLoad(`${job.workload}, ${system.name}, warm-up`, result);
    errors += result.errors;
    return result.perSecond;
  });
  await whenIdle(system.pids, Math.min(IDLE_WAIT_MS, job.durationMs));
  return errors;
}

/**
 * Warms the systems up, and then alternates them.
 * @param stretch multiplies the length of the measured rounds
 */
async function measure(systems: readonly System[], job: Job, stretch = 1): Promise<Series[]> {
  const warmUpErrors = (await alternate(systems, 1, (system) => warmUpWith(system, job))).flat();
  const measured = { ...job, durationMs: stretch * job.durationMs };
  const results = await alternate(systems, ROUNDS, (system) =>
    sample(system, measured, `${job.workload}, ${system.name}`),
  );
  return results.map((samples, i) => ({
    samples,
    errors: samples.reduce((sum, { errors }) => sum + errors, warmUpErrors[i]!),
  }));
}

const UNITS = {
  perSecond: '/s',
  p50Ms: ' ms',
  p99Ms: ' ms',
  writeCalls: '',
  residentMib: ' MiB',
  ownMib: ' MiB',
  cpuUs: ' µs',
};

function rowOf(name: string, series: readonly Series[], field: keyof typeof UNITS = 'perSecond'): Row {
  const [subject, reference] = series.map(({ samples, errors }) => ({
    values: samples.map((each) => each[field]),
    errors,
  }));
  return {
    section: field === 'perSecond' ? 'throughput' : 'cost',
    name,
    unit: UNITS[field],
    subject: subject!,
    reference,
  };
}

async function idleSample({ pids }: System, durationMs: number) {
  const [cpuMs, wakeups] = [counting(pids, cpuTimeMs), counting(pids, wakeupsOf)];
  await sleep(durationMs);
  return { percent: (100 * cpuMs()) / durationMs / pids.length, wakeupsPerS: (1000 * wakeups()) / durationMs };
}

/** Takes the rounds of Quorate, and then those of etcd if there are any. */
function sidesOf<T>(
  results: readonly (readonly T[])[],
  value: (round: T) => number,
): Pick<Row, 'subject' | 'reference'> {
  const [subject, reference] = results.map((rounds) => ({ values: rounds.map(value), errors: 0 }));
  return { subject: subject!, reference };
}

export const PARTS = {
  light: ({ contenders, keys, durationMs, report }) =>
    withSystems(contenders, keys.small, async (systems) => {
      const section = 'light';
      // A light load would take minutes to get its code compiled.
      await alternate(systems, 1, (system) => warmUpWith(system, { workload: 'put', durationMs, clients: 8 }));
      const sequential = await measure(systems, { workload: 'put', durationMs, clients: 1 });
      report(rowOf('PUT, one client', sequential));
      report({
        ...rowOf('Write calls per PUT of one client', sequential, 'writeCalls'),
        section,
        limit: LIMITS.writeCalls,
      });
      const scheduled = await measure(systems, { workload: 'put', durationMs, rate: LIGHT_RATE });
      report({ ...rowOf(`PUT, median at ${LIGHT_RATE}/s`, scheduled, 'p50Ms'), section });
      const idle = await alternate(systems, ROUNDS, (system) => idleSample(system, durationMs));
      report({ section, name: 'CPU of an idle node', unit: ' %', ...sidesOf(idle, ({ percent }) => percent) });
      const wakeups = sidesOf(idle, ({ wakeupsPerS }) => wakeupsPerS);
      report({ section, name: 'Wakeups of three idle nodes', unit: '/s', ...wakeups, limit: LIMITS.wakeupsPerS });
    }),

  async recovery({ stores, keys, report }) {
    const results = (await alternate(stores, 1, (store) => measureRecovery(store, keys.large, ROUNDS))).flat();
    const names = {
      crashMs: 'Failover after a crash of the leader',
      freezeMs: 'Failover after the leader stops responding',
      rebuildMs: `Rebuild of a node, ${figure(keys.large)} keys`,
    };
    for (const [field, name] of Object.entries(names) as [keyof typeof names, string][]) {
      report({
        section: 'recovery',
        name,
        unit: ' s',
        ...sidesOf(
          results.map((result) => result[field]),
          (ms) => ms / 1000,
        ),
      });
    }
  },

  basic: ({ contenders, keys, durationMs, report }) =>
    withSystems(contenders, keys.small, async (systems) => {
      for (const [workload, name] of OPERATIONS) {
        const peak = await measure(systems, { workload, durationMs });
        report(rowOf(name, peak));
        const peaks = peak.map(({ samples }) => medianBy(samples, ({ perSecond }) => perSecond).perSecond);
        const rate = Number((Math.min(...peaks) / 2).toPrecision(2));
        report(
          rowOf(`${name}, p99 at ${figure(rate)}/s`, await measure(systems, { workload, durationMs, rate }), 'p99Ms'),
        );
      }
    }),

  large: ({ contenders, keys, durationMs, report }) =>
    withSystems(contenders, keys.large, async (systems) => {
      // Longer rounds include the cost of compaction.
      const series = await measure(systems, { workload: 'put', durationMs }, 3);
      report(rowOf(`PUT over ${figure(keys.large)} keys`, series));
      report(rowOf(`Resident memory per node, ${figure(keys.large)} keys`, series, 'residentMib'));
      report(rowOf('The same without mapped files', series, 'ownMib'));
    }),

  client: ({ contenders, keys, durationMs, report }) =>
    withSystems(contenders, keys.small, async (systems) => {
      for (const [workload] of OPERATIONS) {
        const series = await measure(systems, { workload, durationMs, library: true });
        report(rowOf(`Client library, ${CALLERS} concurrent ${workload.toUpperCase()}s`, series));
      }
    }),

  batches: ({ contenders, baseline, keys, durationMs, report }) =>
    withSystems([contenders[0]!, ...(baseline ? [baseline] : [])], keys.small, async ([current, other]) => {
      const keyed: System = { ...current!, run: (job) => current!.run({ ...job, workload: 'keyed-batch' }) };
      const job = { workload: 'batch', durationMs, clients: BATCH.clients } as const;
      const [withKeys, plain, earlier] = await measure([keyed, current!, ...(other ? [other] : [])], job);
      const name = `Per key in a batch of ${BATCH.keys}, on all nodes`;
      report({ ...rowOf(name, [withKeys!, plain!], 'cpuUs'), section: 'keyed' });
      if (earlier) report({ ...rowOf(name, [plain!, earlier], 'cpuUs'), section: 'baseline' });
    }),

  redis: ({ redis, valkey, contenders: [, etcd], keys, durationMs, report }) =>
    withSystems([redis, ...(etcd ? [etcd] : []), ...(valkey ? [valkey] : [])], keys.small, async (systems) => {
      const compare = async (workload: 'get' | 'put', name: string): Promise<Series> => {
        const [ours, ...others] = await measure(systems, { workload, durationMs });
        report(rowOf(`Redis protocol, ${name}`, [ours!, ...(etcd ? [others[0]!] : [])]));
        if (valkey) report({ ...rowOf(name, [ours!, others.at(-1)!]), section: 'valkey' });
        return ours!;
      };
      await compare('get', 'GET');
      const sets = await compare('put', 'SET');
      const [script] = await measure(systems.slice(0, 1), { workload: 'rate-limit', durationMs });
      report({ ...rowOf('Rate-limit script on one key', [script!, sets]), section: 'scripts' });
    }),

  ycsb: ({ contenders, keys, durationMs, report }) =>
    withSystems(contenders, keys.ycsb, async (systems) => {
      for (const [letter, mix] of Object.entries(YCSB)) {
        report(
          rowOf(
            `YCSB ${letter.toUpperCase()}, ${mix}`,
            await measure(systems, { workload: `ycsb-${letter}`, durationMs }),
          ),
        );
      }
    }),

  shards: ({ withShards, keys, durationMs, report }) =>
    withSystems(
      [1, ...SHARD_COUNTS].map((count) => withShards(count)),
      keys.small,
      async (systems) => {
        const [one, ...many] = await measure(systems, { workload: 'put', durationMs });
        for (const [i, count] of SHARD_COUNTS.entries()) {
          report({ ...rowOf(`PUT with ${count} shards`, [many[i]!, one!]), section: 'shards' });
        }
      },
    ),

  transactions: ({ withShards, contenders, keys, durationMs, report }) =>
    withSystems([withShards(1), withShards(3), ...contenders.slice(1)], keys.small, async (systems) => {
      for (const [workload, name] of TRANSACTIONS) {
        // Handovers are slower while all clients join the lock's queue at once.
        const warmupMs = workload === 'lock' ? 3 * WARMUP_MS : WARMUP_MS;
        const [one, three, ...etcd] = await measure(systems, { workload, durationMs, warmupMs });
        report({ ...rowOf(name, [one!, ...etcd]), section: 'oneShard' });
        report({ ...rowOf(name, [three!, ...etcd]), section: 'threeShards' });
      }
    }),
} satisfies Record<string, (setup: Setup) => Promise<void>>;
