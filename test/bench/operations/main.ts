/** `npm run bench -- operations`: measures what operations on many keys cost, beside etcd or another build. */

import { readFlags, someOf, valued, whole } from '../../command-line.ts';
import { checkEtcd } from '../comparison/etcd.ts';
import { buildGenerator } from '../comparison/systems.ts';
import { CHECKOUT } from '../support/client-load.ts';
import { figure, MACHINE, print, times } from '../support/output.ts';
import { counting, cpuTimeMs, whenIdle } from '../support/process-usage.ts';
import { warmUp } from '../support/warm-up.ts';
import { type Case, GROUPS, type Group, type Keys } from './cases.ts';
import { etcdSide, quorateSide, type Side, type SideLauncher } from './sides.ts';

/** The small size is this share of the large one. */
const SMALL_SHARE = 1 / 20;
/** Limits the wait for the work that an operation leaves to the background. */
const IDLE_LIMIT_MS = 20_000;

const flags = readFlags(
  {
    script: 'bench operations',
    about: "Measure the servers' CPU time and the duration of bulk operations, at two sizes.",
    examples: { '--etcd .tmp/etcd': 'all groups beside etcd, in about five minutes' },
  },
  {
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    baseline: { type: 'string', describe: 'also measure this built checkout' },
    groups: someOf('what to measure', Object.keys(GROUPS) as (keyof typeof GROUPS)[]),
    keys: { ...whole('the large size'), default: '200000' },
  },
);

/** Returns the cost of one run. The CPU time includes what follows in the background, such as the work of followers. */
async function measure(side: Side, test: Case, keys: Keys): Promise<{ cpuMs: number; elapsedMs: number } | null> {
  const repeats = test.repeats?.(keys.count) ?? 1;
  const run = await side.prepare(test, keys, repeats);
  if (run === null) return null;
  const cpuMs = counting(side.pids, cpuTimeMs);
  const elapsedMs = await run();
  await whenIdle(side.pids, IDLE_LIMIT_MS);
  return { cpuMs: cpuMs() / repeats, elapsedMs: elapsedMs / repeats };
}

async function report(sides: readonly Side[], test: Case, keys: Keys): Promise<void> {
  const cells: string[] = [];
  let ownCpuMs: number | undefined;
  for (const side of sides) {
    if (test.isSteady) await warmUp(async () => (await measure(side, test, keys))?.cpuMs ?? 0);
    const cost = await measure(side, test, keys);
    if (cost === null) continue;
    const ratio = ownCpuMs === undefined ? '' : ` (${times(ownCpuMs / cost.cpuMs)})`;
    ownCpuMs ??= cost.cpuMs;
    cells.push(`${side.name} ${figure(cost.cpuMs)} / ${figure(cost.elapsedMs)}${ratio}`.padEnd(32));
  }
  print(test.name, figure(keys.count).padStart(7), ...cells);
}

async function run([launch, ...others]: readonly SideLauncher[], sides: readonly Side[] = []): Promise<void> {
  if (launch !== undefined) return launch((side) => run(others, [...sides, side]));
  for (const { share, cases, ...group } of flags.groups.map((name): Group => GROUPS[name])) {
    for (const size of [SMALL_SHARE * flags.keys, flags.keys]) {
      for (const test of cases) await report(sides, test, { ...group, count: Math.ceil(share * size) });
    }
  }
}

if (flags.etcd && !buildGenerator()) throw new Error('the load generator for etcd needs Go');
console.log(`${MACHINE}${flags.etcd ? `, etcd ${flags.etcd.version}` : ''}`);
console.log("Keys, then the servers' CPU time / the duration in ms, and this build's CPU time in proportion");
await run([
  quorateSide('Quorate', CHECKOUT),
  ...(flags.baseline ? [quorateSide('baseline', flags.baseline)] : []),
  ...(flags.etcd ? [etcdSide(flags.etcd)] : []),
]);
